/** Tests lock requests that compete with a transaction holding the same lock via `hold_names`. */
import type pg from 'pg';
import { beforeAll, describe, expect, test } from 'vitest';
import { runCommand } from '#support/commands.ts';
import {
  connectPg,
  hasPooler,
  hasPostgres,
  lockRequest,
  openSession,
  ROUTES,
  startClient,
  usePostgres,
} from '#support/postgres-backend.ts';
import { clockWithoutTimeouts, eventually, within } from '#support/waiting.ts';
import { sleep } from '../../base/clock.ts';
import { systemClock, systemRandom } from '../../base/node/system.ts';
import { loadProgram } from '../../cli/program.ts';
import { consoleHandler } from '../../http/index.ts';
import { CONSOLE_HEADER } from '../../operator/console/protocol.ts';
import { TransactionLabel } from '../../postgres/transaction-label.ts';
import type { RequestOperation } from '../contract.ts';
import { open } from './open.ts';

const IDLE_MS = 600;
/** The first kind of request takes the fast path, and the others take the general path. */
const KINDS: Readonly<Record<string, (name: string) => Partial<RequestOperation>>> = {
  exclusive: () => ({}),
  candidate: () => ({ value: 'me' }),
  shared: () => ({ mode: 'shared' }),
  permit: () => ({ mode: { permits: 2 } }),
  'multi-name': (name) => ({ names: [`${name}/other`, name] }),
};

/** The `pg` client internals that send individual protocol messages. */
interface Wire {
  parse(query: { text: string }): void;
  flush(): void;
  sendCopyFromChunk(chunk: Buffer): void;
  endCopyFrom(): void;
  readonly stream: { pause(): void; resume(): void };
}
const wireOf = (client: pg.Client): Wire => (client as unknown as { connection: Wire }).connection;

describe.skipIf(!hasPostgres)('a transaction that holds a lock', () => {
  const { servers, sql, urlFor } = usePostgres();
  beforeAll(async () => {
    await using backend = await open(servers.direct.url);
    await backend.status();
  });
  const startWaiter = () => startClient(servers.direct.url, { clock: clockWithoutTimeouts });
  let count = 0;

  async function hold(name = `name/${++count}`, url = servers.direct.url) {
    const tx = await connectPg(url);
    const backendId = (await sql('select backend_id from holdfast.meta')).trim();
    const label = new TransactionLabel(systemRandom).extend([name], { holder: 'web-1', backendId });
    const take = async () => {
      await tx.query('begin');
      const { rows } = await tx.query('select holdfast.hold_names(array[$1], $2, 100, $3)', [
        name,
        label,
        IDLE_MS,
      ]);
      expect(rows[0].hold_names).not.toBeNull();
    };
    await take();
    return { name, tx, take };
  }

  const statesOf = (name: string) =>
    sql(
      `select string_agg(state, ' ' order by token) from holdfast.lock_request where name = '${name}'`,
    );

  describe.each(Object.keys(KINDS))('and a lock request that is %s', (kind) => {
    test('a non-waiting request returns busy, even when it is resent after the commit', async () => {
      await using backend = await open(servers.direct.url);
      const session = await openSession(backend);
      const { name, tx } = await hold();
      const attempt = (id: number) => lockRequest(id, name, { ...KINDS[kind]!(name), wait: false });
      expect(await session.apply(attempt(1))).toEqual([{ type: 'busy' }]);
      await tx.query('commit');
      expect(await session.repeat(attempt(1))).toEqual([{ type: 'busy' }]);
      expect(await session.apply(attempt(2))).toMatchObject([{ type: 'requested' }]);
    });

    test.each(ROUTES)(
      'neither the request nor its retry is granted until the transaction commits (%s)',
      async (route) => {
        await using backend = await open(servers[route].url, { clock: clockWithoutTimeouts });
        const session = await openSession(backend);
        const { name, tx } = await hold(undefined, servers[route].url);
        let isHeld = false;
        const following = (async () => {
          for await (const notices of backend.notices(session.id, AbortSignal.timeout(10_000))) {
            isHeld = notices.some((notice) => notice.name === name);
            if (isHeld) return;
          }
        })();
        // The stream has already made its first read, so only the response can make it poll.
        await sleep(systemClock, 200);
        const operation = lockRequest(1, name, KINDS[kind]!(name));
        const results = await session.apply(operation);
        expect(JSON.stringify(results)).not.toContain(`"${name}"`);
        await sleep(systemClock, 100);
        expect(await session.repeat(operation)).toEqual(results);
        await sleep(systemClock, 100);
        expect([isHeld, await statesOf(name)]).toEqual([false, 'waiting']);
        await tx.query('commit');
        await within(following, 'the grant');
        expect(isHeld).toBe(true);
      },
    );
  });

  test.each(['leaves', 'leaves by the general path', 'expires'])(
    'if the first waiter %s, the next waiter still waits for the commit',
    async (how) => {
      await using backend = await open(servers.direct.url);
      const ahead = await openSession(backend);
      const { name, tx } = await hold();
      await ahead.apply(lockRequest(1, name, how === 'leaves' ? {} : { mode: 'shared' }));
      const waiting = (await startWaiter()).acquire(name);
      await expect.poll(() => statesOf(name)).toBe('waiting waiting');
      if (how === 'expires')
        await sql(`update holdfast.deadline set expires = now() where session = '${ahead.id}'`);
      else await ahead.apply({ type: 'release', id: 1 });
      await backend.status();
      expect(await statesOf(name)).toBe('waiting');
      await tx.query('commit');
      await within(waiting, 'the grant');
    },
  );

  test('waiting readers all start together, and no transaction overtakes them', async () => {
    const { name, tx } = await hold();
    const lock = (await startWaiter()).readWriteLock(name);
    const readers = Promise.all([lock.acquire('read'), lock.acquire('read')]);
    await expect.poll(() => statesOf(name)).toBe('waiting waiting');
    await tx.query('commit');
    const { rows } = await tx.query(`select holdfast.hold_names(array[$1], '{}', 100, 1000)`, [
      name,
    ]);
    expect(rows).toEqual([{ hold_names: null }]);
    await within(readers, 'the grants');
  });

  describe('and is paused in the middle of a statement', () => {
    const PAUSES: Readonly<Record<string, (tx: pg.Client) => void>> = {
      'before its last message': (tx) => {
        wireOf(tx).parse({ text: 'select 1' });
        wireOf(tx).flush();
      },
      'in a large result': (tx) => {
        wireOf(tx).stream.pause();
        tx.query(`select repeat('x', 1000000) from generate_series(1, 100)`).catch(() => {});
      },
    };

    test.each(Object.keys(PAUSES))(
      '%s, a waiter terminates it after its idle timeout',
      async (pause) => {
        const client = await startClient(servers.direct.url);
        const { name, tx } = await hold();
        PAUSES[pause]!(tx);
        const beganMs = systemClock.now();
        await client.acquire(name, { waitTimeout: '5s' }).finally(() => wireOf(tx).stream.resume());
        expect(systemClock.now() - beganMs).toBeGreaterThan(IDLE_MS);
      },
    );

    test.each(['lock', 'semaphore'])(
      'non-waiting attempts by a %s also terminate it',
      async (kind) => {
        const client = await startClient(servers.direct.url);
        const { name, tx } = await hold();
        PAUSES['before its last message']!(tx);
        const lock = kind === 'lock' ? client.createLock(name) : client.semaphore(name, 2);
        expect(await lock.tryAcquire()).toBeUndefined();
        await sleep(systemClock, IDLE_MS);
        await eventually(async () => (await lock.tryAcquire()) !== undefined, 'the grant');
      },
    );

    test("a waiter keeps waiting if its role isn't allowed to terminate the transaction", async () => {
      await sql(`create role weak login in role pg_read_all_stats; grant usage on schema holdfast to weak;
        grant all on all tables in schema holdfast to weak`);
      const { name, tx } = await hold();
      PAUSES['before its last message']!(tx);
      const client = await startClient(urlFor('weak'));
      await expect(client.acquire(name, { waitTimeout: 3 * IDLE_MS })).rejects.toMatchObject({
        code: 'not-acquired',
      });
      await expect(client.forceRelease(name, { reason: 'hangs' })).rejects.toMatchObject({
        code: 'permission-denied',
      });
    });
  });

  const WORKS: Readonly<Record<string, (tx: pg.Client, ms: number) => Promise<unknown>>> = {
    'runs a long statement': (tx, ms) => tx.query(`select pg_sleep(${ms / 1_000})`),
    'waits between statements': (_tx, ms) => sleep(systemClock, ms),
    async 'streams a COPY'(tx, ms) {
      await tx.query('create temporary table imported (line text)');
      const query = tx.query as (submittable: object) => void;
      const copying = new Promise((resolve, reject) => {
        const submit = (wire: { query(sql: string): void }) =>
          wire.query('copy imported from stdin');
        const ignore = () => {};
        query.call(tx, {
          submit,
          handleCopyInResponse: ignore,
          handleCommandComplete: ignore,
          handleReadyForQuery: resolve,
          handleError: reject,
        });
      });
      for (let sentMs = 0; sentMs < ms; sentMs += 50) {
        await Promise.race([copying, sleep(systemClock, 50)]);
        wireOf(tx).sendCopyFromChunk(Buffer.from('line\n'));
      }
      wireOf(tx).endCopyFrom();
      await copying;
    },
  };

  test.each(Object.keys(WORKS))("and %s isn't terminated", async (work) => {
    const { name, tx } = await hold();
    const waiting = (await startWaiter()).acquire(name);
    await WORKS[work]!(tx, 3 * IDLE_MS);
    expect(await statesOf(name)).toBe('waiting');
    await tx.query('commit');
    await waiting;
  });

  test('appears in `inspect` and in errors, and can be terminated with `forceRelease`', async () => {
    const { name, tx } = await hold();
    const client = await startClient(servers.direct.url);
    const holder = expect.stringContaining('web-1');
    expect((await client.inspect(name)).holders).toMatchObject([
      { token: 0, holder, heldSinceMs: expect.any(Number) },
    ]);
    for (const waitTimeout of [0, 300])
      await expect(client.acquire(name, { waitTimeout })).rejects.toMatchObject({
        code: 'not-acquired',
        message: holder,
      });
    expect(await client.forceRelease(name, { reason: 'hangs' })).toBe(true);
    await client.acquire(name, { waitTimeout: '2s' });
    await expect(tx.query('commit')).rejects.toThrow();
  });

  test.skipIf(!hasPooler)(
    'appears in `who` and `ls`, and can be terminated with `break`',
    async () => {
      const run = async (...args: string[]) =>
        await runCommand(await loadProgram(args), [...args, '--url', servers.pooled.url]);
      const { name } = await hold('shown/a');
      expect((await run('lock', 'who', name)).out).toMatch(
        /holds +- +\S+ +web-1 \(transaction, backend-\d+\)/,
      );
      const waiting = (await startWaiter()).acquire(name);
      await expect.poll(() => statesOf(name)).toBe('waiting');
      expect((await run('ls', 'shown/')).out).toMatch(/shown\/a +lock +- +web-1 +1\n/);
      expect(await run('lock', 'break', name, '--reason', 'hangs')).toMatchObject({ code: 0 });
      await within(waiting, 'the grant');
    },
  );

  test('can be terminated from the console, without affecting a later transaction on the same connection', async () => {
    const client = await startClient(servers.direct.url);
    const handle = consoleHandler(client, { path: '/', authorize: () => true, allowActions: true });
    const { name, tx, take } = await hold();
    const find = async () => (await client.inspect(name)).holder!.generation;
    const press = async (generation: number) => {
      const url = `http://localhost/?api=break&name=${name}&token=0&generation=${generation}&reason=hangs`;
      return (
        await handle(new Request(url, { method: 'POST', headers: { [CONSOLE_HEADER]: '1' } }))
      ).text();
    };
    const earlier = await find();
    await tx.query('commit');
    await take();
    expect(await press(earlier)).toContain('false');
    expect(await press(await find())).toContain('true');
    await client.acquire(name, { waitTimeout: '2s' });
  });
});
