/**
 * Tests a custom adapter, using PostgreSQL through `pg`. The cases shared by all guards are in
 * `guard/suite.slow.test.ts`.
 */
import { setTimeout as pause } from 'node:timers/promises';
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';
import {
  guardWithoutProbe,
  openEmptyDatabase,
  pgAdapter,
  readNote,
  type Sql,
  writeNote,
} from '#support/guards/databases.ts';
import { installed } from '#support/servers/daemon.ts';
import { type Postgres, postgresCommands, startPostgres } from '#support/servers/postgres.ts';
import { openMemoryBackend } from '../../backend/memory.ts';
import { ManualClock } from '../../base/clock.ts';
import { connect } from '../../client/client.ts';
import type { PresentedGrant } from '../../guard/index.ts';
import type { Holdfast, HoldfastOptions } from '../../index.ts';
import { HoldfastError } from '../../model/errors.ts';
import { eventually } from '../../testing/waiting.ts';
import type { DatabaseAdapter } from './contract.ts';
import { createHoldfast } from './holdfast.ts';

/** Creates a grant whose holder never notices that it has lost the lock. */
const held = (token: number, lock: string | string[] = 'a') => ({
  lock,
  token,
  ensureHeld: () => {},
});
const write = (value: string) => (tx: Sql) => writeNote(tx, 'a', value);
const nothing = (): void => {};
const never = () => new Promise<never>(nothing);
const fails = (call: Promise<unknown>, code: string, outcome = 'rejected') =>
  expect(call).rejects.toMatchObject({ code, outcome });

/** Keeps a transaction open. The returned function lets it write and commit. */
async function stayInside(
  guard: Holdfast<Sql>,
  grant: PresentedGrant = held(1),
): Promise<() => Promise<unknown>> {
  const [entered, wake] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
  const call = guard.withFence(grant, async (tx) => {
    entered.resolve();
    await wake.promise;
    await writeNote(tx, 'a', 'slow');
  });
  await Promise.race([call, entered.promise]);
  return () => {
    wake.resolve();
    return call;
  };
}

describe.skipIf(!installed(...postgresCommands))('a database adapter', () => {
  let server: Postgres;
  beforeAll(async () => {
    server = await startPostgres();
  });
  afterAll(() => server?.stop());

  async function start(poolSize?: number) {
    const pool = await openEmptyDatabase(server.url, poolSize);
    const backend = openMemoryBackend();
    const locks = await connect(backend);
    const guards: Holdfast<Sql>[] = [];
    onTestFinished(async () => {
      for (const part of [...guards, locks, backend]) await part.close();
      await pool.end();
    });
    const good = pgAdapter(pool);
    const open = (options: HoldfastOptions = {}, changes: Partial<DatabaseAdapter<Sql>> = {}) => {
      guards.push(guardWithoutProbe({ ...good, ...changes }, { locks, ...options }));
      return guards.at(-1)!;
    };
    const countRows = async () => (await pool.query('select from marks')).rowCount;
    return {
      pool,
      locks,
      good,
      open,
      holdfast: open(),
      value: () => readNote(pool, 'a'),
      countRows,
    };
  }

  test('fencing still works when `memory:` test clients and the application take turns on one database', async () => {
    const { locks, holdfast, open } = await start();
    const takeTurn = async (client: typeof locks) => {
      const guard = open({ locks: client, lock: 'a' });
      const stale = await client.withLock('a', String);
      await guard.withLock('a', write('new'));
      await fails(guard.withFence(stale, write('old')), 'stale-token');
      return stale;
    };
    await using first = await connect('memory:');
    await using second = await connect('memory:');
    await takeTurn(first);
    await takeTurn(first);
    await takeTurn(locks);
    const stale = await takeTurn(locks);
    await takeTurn(second);
    await fails(holdfast.withFence(stale, write('old'), { lock: 'a' }), 'stale-token');
  });

  test('a call that times out while a conflict is rolling back reports the timeout, not the conflict', async () => {
    const { open, good } = await start();
    const holdfast = open(
      {},
      {
        lockMark: () => Promise.reject(new HoldfastError('conflict', 'busy')),
        transaction: (body, scope) => good.transaction(body, scope).finally(() => pause(1_000)),
      },
    );
    await fails(
      holdfast.withFence(held(1), nothing, { waitTimeout: '300ms' }),
      'deadline-exceeded',
    );
  });

  test.each([
    { behavior: 'one lock starts over', count: 1, attempts: 2 },
    { behavior: '1,000 locks keeps waiting', count: 1_000, attempts: 1 },
  ])(
    'a call with $behavior if its transaction takes six seconds to open',
    async ({ count, attempts }) => {
      const { holdfast, open, good } = await start();
      await holdfast.withLock('pin', write('pinned'));
      const [clock, transactions] = [new ManualClock(), new Set<Sql>()];
      const lockMark: typeof good.lockMark = (tx, key) => {
        if (transactions.size === 0) clock.advance(6_000);
        transactions.add(tx);
        return good.lockMark(tx, key);
      };
      const names = Array.from({ length: count }, (_, at) => `seats/${at}`);
      await open({ clock }, { lockMark }).withLock(names, write('new'));
      expect(transactions.size).toBe(attempts);
    },
  );

  test('withIdempotencyKey, effects, jobs, and schedules fail with an error that names the supported databases', async () => {
    const { holdfast } = await start();
    for (const call of [
      () => holdfast.withIdempotencyKey('a', never),
      () => holdfast.effect('a', never),
      () => holdfast.defineJob('a', never),
      () => holdfast.schedule('a', '0 0 1 1 *', never),
      () => holdfast.jobs.list(),
    ])
      await expect(async () => call()).rejects.toMatchObject({
        code: 'unsupported',
        message: expect.stringContaining('require PostgreSQL, MySQL'),
      });
  });

  test('a slow callback can run longer than the idle timeout and the wait timeout', async () => {
    const { open, value } = await start();
    const slow = (tx: Sql) => pause(2_500).then(() => writeNote(tx, 'a', 'slow'));
    await open({ idleTimeout: '2s' }).withLock('a', slow, { waitTimeout: '2s' });
    expect(await value()).toBe('slow');
  });

  test('a paused holder blocks the next one only until `idleTimeout` rolls its transaction back', async () => {
    const { holdfast, open, value } = await start();
    const wake = await stayInside(open({ idleTimeout: '1s', clock: new ManualClock() }));
    await holdfast.withFence(held(2), write('new'));
    await expect(wake()).rejects.toThrow();
    expect(await value()).toBe('new');
  });

  test('a hung callback loses its transaction after `idleTimeout`, even if its grant is serialized', async () => {
    const { locks, open, value } = await start(1);
    const holdfast = open({ idleTimeout: '500ms', lock: 'a' });
    const wake = await stayInside(holdfast, await locks.withLock('a', String));
    await holdfast.withLock('a', write('new'), { waitTimeout: '5s' });
    await fails(wake(), 'unavailable');
    expect(await value()).toBe('new');
  });

  test('two guards that share a pool leave one of its connections free', async () => {
    const { open, pool } = await start(2);
    const work = () => pause(200).then(() => pool.totalCount - pool.idleCount);
    const inUse = await Promise.all(
      ['a', 'b'].map((lock) => open().withFence(held(1, lock), work)),
    );
    expect(inUse).toEqual([1, 1]);
  });

  test('`waitTimeout`, a signal, and `close` each interrupt the wait for an earlier holder', async () => {
    const { holdfast, open, value } = await start();
    const wake = await stayInside(open());
    const controller = new AbortController();
    const aborted = fails(
      holdfast.withFence(held(2), write('x'), { signal: controller.signal }),
      'cancelled',
    );
    const closed = fails(holdfast.withFence(held(3), write('x')), 'closed');
    await fails(holdfast.withFence(held(4), write('x'), { waitTimeout: 0 }), 'deadline-exceeded');
    controller.abort();
    await aborted;
    await holdfast.close();
    await closed;
    await wake();
    expect(await value()).toBe('slow');
  });

  test.each(['transaction', 'lockMark'])(
    "calls don't hang if the adapter's %s never responds",
    async (method) => {
      const { open } = await start();
      await fails(
        open({}, { [method]: never }).withLock('a', nothing, { waitTimeout: 0 }),
        'deadline-exceeded',
      );
    },
  );

  test('a call with `waitTimeout: 0` takes a free lock, and commits', async () => {
    const { open, value } = await start();
    // Freeze the clock, because a busy machine may miss this call's two-second timeout.
    const clock = new ManualClock();
    await using locks = await connect(openMemoryBackend(), { clock });
    await open({ locks, clock }).withLock('a', write('tried'), { waitTimeout: 0 });
    expect(await value()).toBe('tried');
  });

  test('`close` immediately rolls back running transactions', async () => {
    const { holdfast, open, value } = await start();
    const wake = await stayInside(holdfast);
    await holdfast.close();
    await open().withFence(held(2), write('new'), { waitTimeout: '5s' });
    await fails(wake(), 'closed');
    expect(await value()).toBe('new');
  });

  test('nested calls all finish when there are more callers than connections, even on first use', async () => {
    const { holdfast } = await start(3);
    const calls = [1, 2, 3, 4, 5].map((id) =>
      holdfast.withLock(
        `outer/${id}`,
        async () => await holdfast.withLock(`inner/${id}`, () => id),
      ),
    );
    expect(await Promise.all(calls)).toEqual([1, 2, 3, 4, 5]);
  });

  test("a nested call fails with `deadlock` if it needs the outer call's lock or the pool's last connection", async () => {
    const { holdfast, open } = await start();
    await fails(
      holdfast.withFence(held(1), async () => await holdfast.withFence(held(1), nothing)),
      'deadlock',
    );
    const single = open({}, { poolSize: 1 });
    await fails(
      single.withLock('a', async () => await single.withLock('b', nothing)),
      'deadlock',
    );
  });

  test('a commit that gets no response has an unknown outcome', async () => {
    const { good, open, value } = await start();
    const reset = () => Promise.reject(new Error('connection reset'));
    const afterCommit = (then: () => Promise<never>) =>
      open({}, { transaction: (...args) => good.transaction(...args).then(then) });
    await fails(open({}, { transaction: reset }).withFence(held(1), write('x')), 'unavailable');
    await fails(afterCommit(reset).withFence(held(1), write('stored')), 'unavailable', 'unknown');
    expect(await value()).toBe('stored');
    const silent: Holdfast<Sql> = afterCommit(() => silent.close().then(never));
    await fails(silent.withFence(held(1), write('x')), 'closed', 'unknown');
  });

  test("a commit succeeds even if the grant ends while it's in flight", async () => {
    const { good, locks, open, value } = await start();
    const grant = await locks.acquire('a');
    let beforeCommit = async () => {};
    const holdfast = open(
      {},
      {
        transaction: (body, scope) =>
          good.transaction((tx) => body(tx).then(() => beforeCommit()), scope),
      },
    );
    await holdfast.fence(grant);
    beforeCommit = () => grant.release();
    await holdfast.withFence(grant, write('stored'));
    expect(await value()).toBe('stored');
  });

  test('retries a conflict that happens before the callback starts, but never runs the callback twice', async () => {
    const { good, open } = await start();
    const busy = new HoldfastError('conflict', 'busy');
    let [attempts, runs] = [0, 0];
    const holdfast = open(
      {},
      { lockMark: (...args) => (++attempts < 3 ? Promise.reject(busy) : good.lockMark(...args)) },
    );
    await fails(
      holdfast.withFence(held(1), () => ++runs && Promise.reject(busy)),
      'conflict',
    );
    expect([attempts, runs]).toEqual([3, 1]);
    const repeating = open(
      {},
      {
        transaction: (...args) => good.transaction(...args).then(() => good.transaction(...args)),
      },
    );
    await fails(
      repeating.withFence(held(1), () => runs++),
      'unsupported',
      'unknown',
    );
    expect(runs).toBe(2);
  });

  test('no high-water mark advances if the token is rejected for one of several locks', async () => {
    const { holdfast } = await start();
    await holdfast.fence(held(9, 'b'));
    await fails(holdfast.withFence(held(5, ['a', 'b', 'c']), nothing), 'stale-token');
    await holdfast.withFence(held(1, ['c', 'a']), nothing);
  });

  test("rejects a second backend's grant, even for a different lock", async () => {
    const { holdfast, open } = await start();
    const of = (backendId: string, lock: string) => ({ ...held(1, lock), backendId });
    const wake = await stayInside(holdfast, of('first', 'a'));
    const codes: string[] = [];
    const other = open({ onReject: ({ error }) => codes.push(error.code) });
    await fails(
      other.withFence(of('second', 'b'), nothing, { waitTimeout: '5s' }),
      'backend-mismatch',
    );
    await other.withFence(of('first', 'b'), nothing, { waitTimeout: '5s' });
    expect(codes).toEqual(['backend-mismatch']);
    await wake();
  });

  test("a read lock's callback can't write", async () => {
    const { holdfast, open } = await start();
    const reader = { ...held(2), kind: 'read-write-lock', mode: 'read' } as const;
    await holdfast.withFence(reader, (tx) => readNote(tx, 'a'));
    await fails(holdfast.withFence({ ...reader, token: 1, mode: 'write' }, nothing), 'stale-token');
    await expect(holdfast.withFence(reader, write('x'))).rejects.toThrow('read-only');
    await fails(
      open({}, { rejectWrites: undefined as never }).withFence(reader, nothing),
      'unsupported',
    );
  });

  test('an old token is still rejected after its high-water mark has been pruned', async () => {
    const { holdfast, open, countRows } = await start();
    const clock = new ManualClock();
    await open({ clock }).fence(
      held(
        7,
        Array.from({ length: 250 }, (_, index) => `${index}`),
      ),
    );
    await open({ clock }).fence(held(3, 'used'));
    await clock.advance(7_200_000);
    await open({ clock, markRetention: '1h' }).fence(held(3, 'used'));
    await eventually(async () => (await countRows()) === 2, 'only the used mark and the floor');
    await fails(holdfast.fence(held(6, '0')), 'token-too-old');
    await holdfast.fence(held(8, '0'));
    await holdfast.fence(held(3, 'used'));
  });

  test('pruning keeps a high-water mark that advanced after it was selected for deletion', async () => {
    const { holdfast, good, open, countRows } = await start();
    const clock = new ManualClock();
    await open({ clock }).fence(held(1, ['a', 'b', 'c']));
    await clock.advance(7_200_000);
    const listMarks: typeof good.listMarks = (...args) =>
      good.listMarks!(...args).finally(() => open({ clock }).fence(held(9)));
    await open({ clock, markRetention: '1h' }, { listMarks }).fence(held(2, 'd'));
    await eventually(async () => (await countRows())! < 4, 'the sweep');
    await fails(holdfast.fence(held(8)), 'stale-token');
  });

  test("`createHoldfast` rejects an adapter that doesn't really commit or roll back", async () => {
    const { good, pool } = await start();
    const faults: (typeof good.transaction)[] = [
      (body) => body(pool),
      (body, scope) =>
        good.transaction((tx) => body(tx).then(() => Promise.reject()), scope).catch(nothing),
    ];
    for (const transaction of faults) {
      await Promise.all([1, 2, 3].map(() => createHoldfast(good)));
      await fails(createHoldfast({ ...good, transaction }), 'unsupported');
    }
  });

  test("a transaction can't commit after a rollback to a savepoint has released one of its locks", async () => {
    const { holdfast, value } = await start();
    const call = holdfast.withLock('a', async (tx) => {
      await tx.query('savepoint s');
      await holdfast.withLock('b', nothing, { tx });
      await tx.query('rollback to s');
      await writeNote(tx, 'a', 'x');
    });
    await expect(call).rejects.toThrow('released the lock "b"');
    expect(await value()).toBeUndefined();
  });

  test('rejects an incomplete adapter and a corrupt high-water mark', async () => {
    const { holdfast, good, pool } = await start();
    const missing = undefined as never;
    await expect(createHoldfast({ ...good, lockMark: missing }, {})).rejects.toThrow('lockMark');
    await expect(createHoldfast({ ...good, pool: missing }, {})).rejects.toThrow('`pool` must be');
    await expect(createHoldfast({ ...good, poolSize: missing }, {})).rejects.toThrow('poolSize');
    await expect(
      createHoldfast({ ...good, listMarks: missing }, { markRetention: '1h' }),
    ).rejects.toThrow('is missing listMarks');
    await holdfast.fence(held(5));
    await pool.query('update marks set mark = left(mark, 10)');
    await fails(holdfast.fence(held(1)), 'corrupt');
  });
});
