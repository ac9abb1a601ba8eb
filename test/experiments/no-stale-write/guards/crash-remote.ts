/**
 * Injects crashes into writes through guards that store their high-water marks on a server. For
 * PostgreSQL and Redis, the server is killed. For object stores, the client dies before or after
 * each request.
 */

import { setTimeout as pause } from 'node:timers/promises';
import { Redis } from 'ioredis';
import pg from 'pg';
import { markOf } from '#support/marks.ts';
import { ObjectServer } from '#support/servers/object-server.ts';
import { startPostgres } from '#support/servers/postgres.ts';
import { startRedis } from '#support/servers/redis.ts';
import { createHoldfast } from '../../../../packages/holdfast/src/database/postgres/index.ts';
import { INLINE_BYTES_MAX } from '../../../../packages/holdfast/src/guard/object/bucket.ts';
import {
  guardObjects,
  type ObjectGuard,
} from '../../../../packages/holdfast/src/guard/object/index.ts';
import {
  guardRedis,
  type RedisGuard,
} from '../../../../packages/holdfast/src/guard/redis/index.ts';
import { HoldfastError } from '../../../../packages/holdfast/src/model/errors.ts';

const held = (token: number) => ({ lock: 'r', token });

/**
 * The state after a crash: the token of the last write, the high-water mark, and whether an older
 * token was accepted.
 */
export interface Aftermath {
  readonly step: string;
  readonly data: number;
  readonly mark: number;
  readonly stalePassed: boolean;
}

type Crashes = (guarded: boolean, rounds: number) => Promise<readonly Aftermath[]>;

export const REMOTE: Readonly<Record<string, Crashes>> = {
  postgres: async (guarded) => {
    let server = await startPostgres();
    const aftermath: Aftermath[] = [];
    try {
      await withClient(server.url, async (client) => {
        await createHoldfast(client);
        await client.query('create table data (token bigint)');
        await client.query('insert into data values (0)');
      });
      const steps = guarded ? ['admitted', 'written', 'committed'] : ['written', 'committed'];
      let token = 10;
      for (const step of steps) {
        token += 2;
        await withClient(server.url, (client) => writeRow(client, token - 1, guarded, () => {}));
        await withClient(server.url, async (client) => {
          await writeRow(client, token, guarded, async (name) => {
            if (name === step) await server.kill();
          }).catch(() => {});
        });
        server = await server.restart();
        const { data, mark } = await withClient(server.url, rowState);
        const stalePassed = await passes(() =>
          withClient(server.url, (client) => writeRow(client, data - 1, guarded, () => {})),
        );
        aftermath.push({ step, data, mark, stalePassed });
      }
    } finally {
      await server.stop();
    }
    return aftermath;
  },

  redis: async (guarded, rounds) => {
    let server = await startRedis({ appendFsync: 'always' });
    const aftermath: Aftermath[] = [];
    try {
      let token = 10;
      // A random kill rarely lands between the control's write and its update of the high-water
      // mark, so the control gets extra rounds until one does.
      const isOver = (): boolean => guarded || aftermath.some(({ stalePassed }) => stalePassed);
      for (let round = 0; round < rounds || (!isOver() && round < 10 * rounds); round++) {
        const client = new Redis(server.url, { retryStrategy: () => null, lazyConnect: true });
        client.on('error', () => {});
        await client.connect();
        const guard = await guardRedis(client);
        // Kills the server at a random moment during a stream of writes.
        const killing = pause(5 + Math.random() * 60).then(() => server.kill());
        try {
          for (;;) {
            token += 1;
            await writeKey(client, guard, token, guarded);
          }
        } catch {
          // The writes fail once the server has been killed.
        }
        await killing;
        client.disconnect();
        server = await server.restart();
        const after = new Redis(server.url);
        const data = Number((await after.get('{r}')) ?? '0');
        const reopened = await guardRedis(after);
        const mark = await markOf(reopened.fence);
        const stalePassed =
          data > 1 && (await passes(() => writeKey(after, reopened, data - 1, guarded)));
        after.disconnect();
        aftermath.push({ step: `kill ${round + 1}`, data, mark, stalePassed });
      }
    } finally {
      await server.stop();
    }
    return aftermath;
  },

  object: async (guarded) =>
    guarded
      ? [...(await crashObject('small', 2)), ...(await crashObject('large', 5))]
      : await crashObject('control', 3),
};

/** The guard writes small and large objects in different ways, and the control doesn't use it. */
type ObjectWrite = 'small' | 'large' | 'control';

async function crashObject(how: ObjectWrite, requests: number): Promise<Aftermath[]> {
  await using server = await ObjectServer.start();
  const aftermath: Aftermath[] = [];
  let token = 10;
  for (let at = 1; at <= requests; at++) {
    for (const when of ['before', 'after'] as const) {
      token += 2;
      await writeObject(server.url, token - 1, how);
      await new Promise<void>((onDeath, reject) => {
        const survived = new Error(`The ${how} write finished without sending request ${at}.`);
        writeObject(server.url, token, how, fetchUntilDeath(at, when, onDeath)).then(
          () => reject(survived),
          reject,
        );
      });
      const { data, mark } = await objectState(server.url, how !== 'control');
      const stalePassed = await passes(() => writeObject(server.url, data - 1, how));
      aftermath.push({ step: `${how}, ${when} request ${at}`, data, mark, stalePassed });
    }
  }
  return aftermath;
}

async function passes(write: () => Promise<unknown>): Promise<boolean> {
  try {
    await write();
    return true;
  } catch (error) {
    if (HoldfastError.is(error, 'stale-token')) return false;
    throw error;
  }
}

async function withClient<T>(url: string, body: (client: pg.Pool) => Promise<T>): Promise<T> {
  const pool = new pg.Pool({ connectionString: url, max: 1 }).on('error', () => {});
  return await body(pool).finally(() => pool.end());
}

async function writeRow(
  pool: pg.Pool,
  token: number,
  guarded: boolean,
  step: (name: string) => unknown,
): Promise<void> {
  const guard = await createHoldfast(pool, { lock: 'r' });
  const update = async (tx: pg.Pool | pg.PoolClient): Promise<void> => {
    await step('admitted');
    await tx.query('update data set token = $1', [token]);
    await step('written');
  };
  if (guarded) await guard.withFence(held(token), update);
  else {
    // The control writes first, and advances the high-water mark in a separate transaction.
    const { mark } = await rowState(pool);
    if (token < mark)
      throw new HoldfastError(
        'stale-token',
        `Stale fencing token ${token}: this resource has already seen token ${mark}`,
      );
    await update(pool);
    await guard.fence(held(token));
  }
  await step('committed');
}

async function rowState(pool: pg.Pool): Promise<{ data: number; mark: number }> {
  const text = `select token::int as data, holdfast_guard.mark_of('r')::int as mark from data`;
  return (await pool.query(text)).rows[0];
}

async function writeKey(
  client: Redis,
  guard: RedisGuard,
  token: number,
  guarded: boolean,
): Promise<void> {
  if (guarded) {
    const commands = [['SET', '{r}', String(token)]];
    await guard.withFence(held(token), (redis) => redis.run(commands), { lock: 'r' });
    return;
  }
  const mark = Number(await client.hget('holdfast:mark:{r}', 'token'));
  if (token < mark)
    throw new HoldfastError(
      'stale-token',
      `Stale fencing token ${token}: this resource has already seen token ${mark}`,
    );
  await client.set('{r}', String(token));
  await client.hset('holdfast:mark:{r}', 'token', String(token));
}

type Fetch = (request: Request) => Promise<Response>;

/**
 * Returns a `fetch` for a process that dies just before or after request number `at`. From then on,
 * it sends nothing and never resolves.
 */
function fetchUntilDeath(at: number, when: 'before' | 'after', onDeath: () => void): Fetch {
  let count = 0;
  return async (request) => {
    if (++count < at) return await fetch(request);
    if (count === at && when === 'after') await fetch(request);
    onDeath();
    return await new Promise(() => {});
  };
}

async function writeObject(
  url: string,
  token: number,
  how: ObjectWrite,
  through: Fetch = fetch,
): Promise<void> {
  if (how !== 'control') {
    const content = String(token).padEnd(how === 'large' ? INLINE_BYTES_MAX + 1 : 0);
    const guard = await openBeforeDeath(url, through);
    return await guard.withFence(held(token), (objects) => objects.write('r', content));
  }
  const marked = await through(new Request(`${url}/mark`));
  const mark = marked.ok ? Number(await marked.text()) : 0;
  if (token < mark)
    throw new HoldfastError(
      'stale-token',
      `Stale fencing token ${token}: this resource has already seen token ${mark}`,
    );
  await through(new Request(`${url}/data`, { method: 'PUT', body: String(token) }));
  await through(new Request(`${url}/mark`, { method: 'PUT', body: String(token) }));
}

/** The simulated death must occur during the write, not while the guard opens. */
async function openBeforeDeath(url: string, through: Fetch): Promise<ObjectGuard> {
  let open = false;
  const guard = await guardObjects(
    { url, fetch: (request) => (open ? through(request) : fetch(request)) },
    { lock: 'r' },
  );
  open = true;
  return guard;
}

async function objectState(url: string, guarded: boolean): Promise<{ data: number; mark: number }> {
  if (guarded) {
    const guard = await guardObjects({ url }, { lock: 'r' });
    const found = await guard.peek('r');
    return {
      data: Number(String(found ?? '0')),
      mark: await markOf((grant) => guard.withFence(grant, (objects) => objects.read('r'))),
    };
  }
  const value = async (name: string): Promise<number> => {
    const response = await fetch(`${url}/${name}`);
    return response.ok ? Number(await response.text()) : 0;
  };
  return { data: await value('data'), mark: await value('mark') };
}
