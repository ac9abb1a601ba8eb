/**
 * Measures each guard's overhead by comparing a guarded write with the equivalent unguarded write,
 * both sequentially and 16 at a time on separate resources. The guard stores its high-water mark
 * durably even if the unguarded write isn't durable.
 */

import { once } from 'node:events';
import { mkdtemp, open as openFile, rename } from 'node:fs/promises';
import { createServer } from 'node:http';
import { type AddressInfo, createConnection, createServer as createDevice } from 'node:net';
import { createInterface } from 'node:readline';
import Database from 'better-sqlite3';
import { Redis } from 'ioredis';
import pg from 'pg';
import { listen } from '#support/listening.ts';
import { ObjectServer } from '#support/servers/object-server.ts';
import { startPostgres } from '#support/servers/postgres.ts';
import { startRedis } from '#support/servers/redis.ts';
import { STORE_PACKAGES, STORES, type StoreName } from '#support/stores/index.ts';
import type { Notes } from '#support/stores/notes.ts';
import { sqliteNotes } from '#support/stores/sqlite.ts';
import { createHoldfast } from '../packages/holdfast/src/database/postgres/index.ts';
import { guardFiles } from '../packages/holdfast/src/guard/file/index.ts';
import { guardHttp, guardProxy } from '../packages/holdfast/src/guard/http/index.ts';
import { guardObjects } from '../packages/holdfast/src/guard/object/index.ts';
import { guardRedis } from '../packages/holdfast/src/guard/redis/index.ts';
import { guardStream } from '../packages/holdfast/src/guard/stream/index.ts';
import { connect } from '../packages/holdfast/src/index.ts';
import type { Context, Experiment } from '../scripts/experiment.ts';
import { quantile } from '../test/experiments/support/child.ts';
import { type Cycle, measureRate } from './support/cycles.ts';
import { noteIn } from './support/lock-clients.ts';

interface Pair {
  readonly name: string;
  readonly plain: Cycle;
  readonly guarded: Cycle;
  /** A description of the unguarded write that's used as the baseline. */
  readonly against: string;
}

const AT_ONCE = [1, 16] as const;
const TOKEN = 42;
const GRANT = { lock: 'r', token: TOKEN };

export const experiment: Experiment = {
  about: 'compares guarded and unguarded writes for each guard (select one with --guard NAME)',
  needs: { ...STORE_PACKAGES, initdb: 'postgresql', 'redis-server': 'redis-server' },
  async run(context) {
    const ms = context.options.quick ? 150 : 700;
    const results: Record<string, number | string> = {};
    const note = noteIn(results, context);
    for (const make of [
      redis,
      file,
      http,
      proxy,
      object,
      stream,
      postgres,
      mysql,
      sqlite,
      mongodb,
      checkpoints,
    ]) {
      if ((context.options.guard ?? make.name) !== make.name) continue;
      for (const pair of await make(context)) {
        results[`${pair.name}: baseline`] = pair.against;
        for (const atOnce of AT_ONCE) {
          const [plain, guarded] = await measureInTurns([pair.plain, pair.guarded], atOnce, ms);
          note(`${pair.name}, ${atOnce} at a time: guarded writes/s`, guarded!);
          note(`${pair.name}, ${atOnce} at a time: throughput ÷ baseline`, guarded! / plain!);
        }
      }
    }
    return { ok: true, results, control: {} };
  },
};

/** Returns each write's median rate over three rounds, after a warm-up. */
async function measureInTurns(
  writes: readonly Cycle[],
  atOnce: number,
  ms: number,
): Promise<number[]> {
  const rates = writes.map((): number[] => []);
  for (const write of writes) await measureRate(write, atOnce, ms / 2);
  for (let round = 0; round < 3; round++) {
    for (const [at, write] of writes.entries())
      rates[at]!.push((await measureRate(write, atOnce, ms)).perSecond);
  }
  return rates.map((all) => quantile(all, 0.5));
}

async function postgres(context: Context): Promise<Pair[]> {
  const server = await startPostgres();
  context.cleanup(() => server.stop());
  const pool = new pg.Pool({ connectionString: server.url, max: 16 });
  context.cleanup(() => pool.end());
  const guard = await createHoldfast(pool);
  await pool.query('create table t as select i as id, 0 as n from generate_series(0, 15) i');
  await pool.query('create table p as select i as id, 0 as n from generate_series(0, 15) i');
  await pool.query(`select holdfast_guard.protect('p', 'r{id}')`);
  const within = async (body: (tx: pg.PoolClient) => Promise<unknown>): Promise<void> => {
    const tx = await pool.connect();
    await tx.query('begin');
    await body(tx);
    await tx.query('commit');
    tx.release();
  };
  const update = (tx: pg.PoolClient, table: string, i: number): Promise<unknown> =>
    tx.query(`update ${table} set n = n + 1 where id = $1`, [i]);
  const plain: Cycle = (i) => within((tx) => update(tx, 't', i));
  // Use a new token for each transaction, as `withLock` does.
  let token = 0;
  const guarded = (table: string): Cycle => {
    return (i) => {
      const lock = `r${i}`;
      const grant = { lock, token: ++token, holder: 'bench', sessionId: '1', backendId: 'a' };
      return guard.withFence(grant, (tx) => update(tx, table, i), { lock });
    };
  };
  const against = 'begin, update, commit';
  return [
    { name: 'postgres', against, plain, guarded: guarded('t') },
    { name: 'postgres, protected table', against, plain, guarded: guarded('p') },
  ];
}

function mysql(context: Context): Promise<Pair[]> {
  return pairTransactions(context, 'mysql');
}

function sqlite(context: Context): Promise<Pair[]> {
  return pairTransactions(context, 'sqlite');
}

function mongodb(context: Context): Promise<Pair[]> {
  return pairTransactions(context, 'mongodb');
}

async function openNotes(context: Context, name: StoreName): Promise<Notes> {
  if (name === 'sqlite') {
    const folder = await mkdtemp(`${context.scratch}/sqlite-`);
    // Make the unguarded commit just as durable as the guarded one.
    return sqliteNotes(() => new Database(`${folder}/notes.db`).exec('pragma synchronous = full'));
  }
  const store = await STORES[name]();
  return await store.open((await store.start(context)).address);
}

async function pairTransactions(context: Context, name: StoreName): Promise<Pair[]> {
  const notes = await openNotes(context, name);
  context.cleanup(() => notes.close());
  const guard = await notes.guard({});
  context.cleanup(() => guard.close());
  let count = 0;
  const update = (i: number) => (tx: unknown) => notes.write(tx, `r${i}`, `${++count}`);
  // Use a new token for each transaction, as `withLock` does.
  const guarded: Cycle = (i) => {
    const lock = `r${i}`;
    const grant = { lock, token: ++count, holder: 'bench', sessionId: '1', backendId: 'a' };
    return guard.withFence(grant, update(i), { lock });
  };
  return [
    {
      name,
      against: 'begin, update, durable commit',
      plain: (i) => notes.transaction(async (tx) => update(i)(tx)),
      guarded,
    },
  ];
}

async function checkpoints(context: Context): Promise<Pair[]> {
  const pairs: Pair[] = [];
  for (const name of Object.keys(STORES) as StoreName[])
    pairs.push(await pairCheckpoint(context, name));
  return pairs;
}

/**
 * Compares saving a job's checkpoint with a guarded transaction. Both hold their locks the whole
 * time, so only the transactions are measured.
 */
async function pairCheckpoint(context: Context, name: StoreName): Promise<Pair> {
  const notes = await openNotes(context, name);
  context.cleanup(() => notes.close());
  const locks = await connect(`${context.scratch}/locks-${name}`);
  context.cleanup(() => locks.close());
  const guard = await notes.guard({ locks });
  context.cleanup(() => guard.close());
  let count = 0;
  const sides: Record<'withFence' | 'commit', () => Promise<unknown>>[] = [];
  for (let i = 0; i < Math.max(...AT_ONCE); i++) {
    const update = (tx: unknown) => notes.write(tx, `r${i}`, `${++count}`);
    const grant = await locks.acquire(`r${i}`);
    const [began, measured] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
    const done = guard
      .defineJob(
        `job${i}`,
        (_, job) => {
          sides[i] = {
            withFence: () => guard.withFence(grant, update),
            commit: () => job.saveCheckpoint(count, update),
          };
          began.resolve();
          return measured.promise;
        },
        { initialCheckpoint: 0 },
      )
      .enqueueAndWait(undefined, { id: 'one' });
    context.cleanup(() => {
      measured.resolve();
      return done;
    });
    await Promise.race([began.promise, done]);
  }
  return {
    name: `${name} checkpoint`,
    against: 'the same update in a guarded transaction',
    plain: (i) => sides[i]!.withFence(),
    guarded: (i) => sides[i]!.commit(),
  };
}

async function redis(context: Context): Promise<Pair[]> {
  const server = await startRedis({ appendFsync: 'always' });
  context.cleanup(() => server.stop());
  const client = new Redis(server.url);
  context.cleanup(() => client.disconnect());
  const guard = await guardRedis(client);
  const guarded: Cycle = (i) =>
    guard.withFence(
      { lock: `r${i}`, token: TOKEN },
      (redis) => redis.run([['SET', `{r${i}}`, 'x']]),
      {
        lock: `r${i}`,
      },
    );
  const plain: Cycle = (i) => client.set(`{r${i}}`, 'x');
  return [{ name: 'redis', against: '`SET`, `appendfsync always`', plain, guarded }];
}

async function file(context: Context): Promise<Pair[]> {
  const roots = Array.from({ length: 16 }, (_, i) => `${context.scratch}/files-${i}`);
  const fenced = await Promise.all(roots.map((root) => guardFiles(root, { lock: 'r' })));
  context.cleanup(() => Promise.all(fenced.map((each) => each.close())));
  const plain: Cycle = async (i) => {
    const path = `${roots[i]}/plain`;
    const writer = await openFile(`${path}.new`, 'w');
    await writer.writeFile('x');
    await writer.sync();
    await writer.close();
    await rename(`${path}.new`, path);
    const folder = await openFile(roots[i]!, 'r');
    await folder.sync();
    await folder.close();
  };
  const guarded: Cycle = (i) => fenced[i]!.withFence(GRANT, (dir) => dir.write('guarded', 'x'));
  let token = TOKEN;
  const newHolder: Cycle = (i) =>
    fenced[i]!.withFence({ lock: 'r', token: ++token }, (dir) => dir.write('guarded', 'x'));
  const against = 'write, sync, rename, sync';
  return [
    { name: 'file', against, plain, guarded },
    { name: 'file, new token for each write', against, plain, guarded: newHolder },
  ];
}

async function http(context: Context): Promise<Pair[]> {
  const guard = await guardHttp(`${context.scratch}/http`);
  context.cleanup(() => guard.close());
  const listener = (_request: unknown, response: { end(): unknown }): unknown => response.end();
  const bare = await listen(context, createServer(listener));
  const behind = await listen(
    context,
    createServer(async (request, response) => {
      await guard.withFence(request, async () => {}, { resource: request.url!.slice(1), response });
      response.end();
    }),
  );
  const pair = { plain: poster(bare), guarded: poster(behind) };
  return [{ name: 'http handler', against: 'the same handler without a guard', ...pair }];
}

async function proxy(context: Context): Promise<Pair[]> {
  const service = createServer((_request, response) => response.end());
  const routes = [{ path: /^\/(.+)$/, resource: (match: RegExpExecArray) => match[1]! }];
  const upstream = await listen(context, service);
  const pair = async (name: string, reuseConnections: boolean): Promise<Pair> => {
    const marks = `${context.scratch}/proxy-${reuseConnections}`;
    const guard = await guardProxy(upstream, { marks, routes, reuseConnections });
    context.cleanup(() => guard.close());
    const guarded = poster(await listen(context, guard.server));
    return { name, against: 'calling the service directly', plain: poster(upstream), guarded };
  };
  return [await pair('http proxy', false), await pair('http proxy, `reuseConnections`', true)];
}

function poster(url: string): Cycle {
  const init = { method: 'POST', headers: { 'holdfast-token': String(TOKEN) } };
  return async (i) => {
    const response = await fetch(`${url}/r${i}`, init);
    await response.arrayBuffer();
    if (response.status !== 200) throw new Error(`${url} responded with ${response.status}`);
  };
}

async function object(context: Context): Promise<Pair[]> {
  const server = await ObjectServer.start();
  context.cleanup(() => server.close());
  const guard = await guardObjects({ url: server.url }, { lock: 'r' });
  const plain: Cycle = async (i) => {
    await (await fetch(`${server.url}/plain-${i}`, { method: 'PUT', body: 'x' })).arrayBuffer();
  };
  const guarded: Cycle = (i) =>
    guard.withFence(GRANT, (objects) => objects.write(`name-${i}`, 'x'));
  return [{ name: 'object', against: 'one PUT, in-memory server', plain, guarded }];
}

async function stream(context: Context): Promise<Pair[]> {
  const device = createDevice((socket) => {
    socket.on('error', () => {});
    createInterface({ input: socket }).on('line', () => socket.write('done\n'));
  }).listen(0, '127.0.0.1');
  await once(device, 'listening');
  context.cleanup(() => device.close());
  const { port } = device.address() as AddressInfo;
  const direct = await Promise.all(Array.from({ length: 16 }, () => line(context, port, '')));
  const guarded = await Promise.all(
    Array.from({ length: 16 }, async () => {
      const held = createConnection(port, '127.0.0.1');
      context.cleanup(() => held.destroy());
      await once(held, 'connect');
      const guard = await guardStream(held, {
        marks: `${context.scratch}/stream`,
        resource: 'd',
        delimiter: 10,
      });
      guard.server.listen(0, '127.0.0.1');
      await once(guard.server, 'listening');
      context.cleanup(() => guard.close());
      const at = (guard.server.address() as AddressInfo).port;
      return await line(context, at, `holdfast ${TOKEN}\n`);
    }),
  );
  const pair = { plain: (i: number) => direct[i]!(), guarded: (i: number) => guarded[i]!() };
  return [{ name: 'stream', against: 'one line echoed by the device', ...pair }];
}

async function line(
  context: Context,
  port: number,
  greeting: string,
): Promise<() => Promise<unknown>> {
  const socket = createConnection(port, '127.0.0.1');
  context.cleanup(() => socket.destroy());
  await once(socket, 'connect');
  if (greeting) {
    socket.write(greeting);
    await once(socket, 'data');
  }
  return async () => {
    const responded = once(socket, 'data');
    socket.write('x\n');
    await responded;
  };
}
