/** Tests acquiring a lock while holding another. The two are only linked if you pass `within`. */

import { once } from 'node:events';
import type { AddressInfo } from 'node:net';
import express from 'express';
import pg from 'pg';
import { beforeEach, expect, onTestFinished, test, vi } from 'vitest';
import { statsOf } from '#support/client-stats.ts';
import { freshDirectory, installed } from '#support/servers/daemon.ts';
import { postgresCommands, startPostgres } from '#support/servers/postgres.ts';
import { ManualClock } from '../src/base/clock.ts';
import { connect, type LockClient } from '../src/client/client.ts';
import type { Grant } from '../src/client/grant.ts';
import { guardFiles } from '../src/guard/file/index.ts';
import { faultyBackend } from '../src/testing/index.ts';

const LOST = { code: 'lock-lost' };
const DEADLOCK = { code: 'deadlock' };
let clock: ManualClock;
let locks: LockClient;
let other: LockClient;

beforeEach(async () => {
  clock = new ManualClock();
  other = await connect('memory:', { log: () => {} });
  locks = await connect(faultyBackend(other.backend), { clock, log: () => {} });
  onTestFinished(() => locks.close().then(() => other.close()));
});

test.each([
  { isWithin: true, balance: '150' },
  { isWithin: false, balance: '101' },
])(
  "`within` stops a paused holder's stale write through a nested lock (within: $isWithin, balance: $balance)",
  async ({ isWithin, balance }) => {
    await using files = await guardFiles(freshDirectory('nested'), {
      locks: other,
      lock: 'account',
    });
    const save = (client: LockClient, value: number, options = {}) =>
      client.withLock(
        'account',
        (grant) => files.withFence(grant, (dir) => dir.write('balance', `${value}`)),
        options,
      );
    await save(other, 100);
    const deposit = locks.withLock('account', async (within) => {
      const read = Number(await files.withFence(within, (dir) => dir.read('balance')));
      clock.skip(60_000);
      await other.backend.end(within.session.id);
      await save(other, 150);
      await save(locks, read + 1, isWithin ? { within } : {});
    });
    await expect(deposit).rejects.toMatchObject(LOST);
    expect(String(await files.withLock('account', (dir) => dir.read('balance')))).toBe(balance);
  },
);

test("locks aren't re-entrant", async () => {
  await expect(locks.acquire('a', { reentrant: true } as never)).rejects.toThrow('reentrant');
});

test.each<[string, (within?: Grant) => Promise<Grant>]>([
  ['lock', (within) => locks.acquire('x', { within })],
  ['lock of two clients', (within) => (within ? other : locks).acquire('x', { within })],
  ['multi-lock', (within) => locks.acquire([within ? 'v' : 'w', 'x'], { within })],
  [
    'read-write lock',
    (within) => locks.readWriteLock('x').acquire(within ? 'write' : 'read', { within }),
  ],
  ['semaphore', (within) => locks.semaphore('x', 1).acquire({ within })],
  ['election', (within) => locks.election('x').campaign({ within })],
])("a %s doesn't wait for itself, even through a chain of nested locks", async (_, acquire) => {
  const within = await acquire();
  await expect(acquire(within)).rejects.toMatchObject(DEADLOCK);
  await expect(locks.withLock('between', acquire, { within })).rejects.toMatchObject(DEADLOCK);
});

test.each([
  ['its session is lost', () => clock.advance(60_000)],
  ['it is released by force', () => other.forceRelease('outer', { reason: 'a test' })],
])("a wait that's nested in another grant stops when %s", async (_, lose) => {
  await other.acquire('inner');
  const within = await locks.acquire('outer');
  const work = vi.fn();
  await expect(locks.withLock('inner', work, { within, onWait: lose })).rejects.toMatchObject(LOST);
  await expect(locks.election('e').lead(work, { within })).rejects.toMatchObject(LOST);
  expect(work).not.toHaveBeenCalled();
});

test("an inner grant ends at the outer grant's deadline", async () => {
  const within = await locks.acquire('outer');
  let seen: unknown;
  const work = async (inner: Grant): Promise<void> => {
    clock.skip(60_000);
    seen = [inner.lossReason, inner.signal.aborted, await other.tryAcquire('inner')];
  };
  await expect(other.withLock('inner', work, { within })).rejects.toMatchObject(LOST);
  expect(seen).toEqual(['outer-ended', true, undefined]);
  expect(await other.tryAcquire('inner')).toBeDefined();
});

test.skipIf(!installed(...postgresCommands))(
  "an Express request waits for the lock, even though pg resumes it in the holder's async context",
  async () => {
    const database = await startPostgres();
    const pool = new pg.Pool({ connectionString: database.url, max: 1 });
    onTestFinished(() => pool.end().then(() => database.stop()));
    const [connected, waiting] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
    const app = express();
    app.get('/first', async (_request, response) => {
      await other.withLock('a', async () => {
        // The pool opens its connection here, so the connection inherits the holder's async
        // context.
        await pool.query('select 1');
        connected.resolve();
        await waiting.promise;
      });
      response.send('done');
    });
    app.use((_request, _response, next) => pool.query('select 1', () => next()));
    app.get('/second', async (_request, response) => {
      response.send(
        await other.withLock('a', () => 'done', { onWait: () => waiting.resolve() }).catch(String),
      );
      waiting.resolve();
    });
    const server = app.listen(0, '127.0.0.1');
    onTestFinished(() => server.close().closeAllConnections());
    await once(server, 'listening');
    const { port } = server.address() as AddressInfo;
    const get = async (path: string) => (await fetch(`http://127.0.0.1:${port}/${path}`)).text();
    const answers = [get('first'), connected.promise.then(() => get('second'))];
    expect(await Promise.all(answers)).toEqual(['done', 'done']);
  },
);

test('a request for several locks fails with `deadlock` if the enclosing grant holds one of them', async () => {
  const within = await locks.acquire('b');
  await other.acquire('a');
  await expect(locks.acquire(['a', 'b'], { within })).rejects.toMatchObject(DEADLOCK);
});

test("the outer callback's signal aborts the inner callback", async () => {
  const caller = new AbortController();
  const inner = ({ signal }: Grant): unknown => {
    caller.abort('stop');
    return signal.reason;
  };
  const outer = (within: Grant) => locks.withLock('inner', inner, { within });
  expect(await locks.withLock('outer', outer, { signal: caller.signal })).toBe('stop');
});

test('an inner lock keeps its session from being closed as idle until it is released', async () => {
  const within = await locks.acquire('outer');
  const inner = await locks.acquire('inner', { within, ttl: '1m' });
  await within.release();
  for (let i = 2; i < 12; i++) await locks.withLock('x', () => {}, { ttl: `${i}m` });
  expect(await other.tryAcquire('inner')).toBeUndefined();
  await inner.release();
  expect(statsOf(locks).grants).toBe(0);
});
