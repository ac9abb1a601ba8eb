/**
 * Tests the order and progress of calls when the pool is backed up or one of its connections stops
 * responding.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import type pg from 'pg';
import { afterAll, beforeAll, describe, type TestContext, test } from 'vitest';
import { openPool } from '#support/orms/database.ts';
import { hasPostgres } from '#support/postgres-backend.ts';
import { installed } from '#support/servers/daemon.ts';
import { startRedis } from '#support/servers/redis.ts';
import { TTL_MS_DEFAULT } from '../../../packages/holdfast/src/client/session/sessions.ts';
import { barrier, times, usePostgres } from './app.ts';

const startApp = usePostgres();
const hasServers = hasPostgres && installed('redis-server');
/** Generous for a busy machine, but far less than the minute that a call waits for a connection or a commit. */
const PROMPTLY_MS = 3 * TTL_MS_DEFAULT;
const NEVER = new Promise<never>(() => {});
let redis: Awaited<ReturnType<typeof startRedis>>;
let namespaces = 0;

beforeAll(async () => {
  if (hasServers) redis = await startRedis();
});
afterAll(() => redis?.stop());

/** Opens two replicas. The test can make the first one's pool misbehave. */
async function openTwo(context: TestContext, backend: string) {
  const app = await startApp(context);
  const options = backend === 'Redis' ? { locks: redis.url, namespace: `${++namespaces}/` } : {};
  const pool = openPool(app.url);
  context.onTestFinished(() => pool.end());
  const faults = addFaults(pool);
  const [own, other] = [await app.open(options, pool), await app.open(options)];
  for (const { holdfast } of [own, other]) await holdfast.withLock('warm-up', selectOne);
  return { ...own, ...faults, other: other.holdfast };
}

function addFaults(pool: pg.Pool) {
  let silenced: { readonly pattern: RegExp; onSent(): void } | undefined;
  pool.on('connect', (client) => {
    client.query = new Proxy(client.query, {
      apply(query, self, args) {
        if (!silenced?.pattern.test(args[0])) return Reflect.apply(query, self, args);
        const { onSent } = silenced;
        silenced = undefined;
        return Reflect.apply(query, self, args).then(() => {
          // A silent connection wouldn't deliver the server's idle timeout error either.
          client.removeAllListeners('error').on('error', () => {});
          onSent();
          return NEVER;
        });
      },
    });
  });
  return {
    /** Drops the response to the next matching statement. Resolves once the server has run it. */
    silenceNext: (pattern: RegExp) =>
      new Promise<void>((onSent) => {
        silenced = { pattern, onSent };
      }),
    hangNextConnect(): void {
      const { connect } = pool;
      pool.connect = () => {
        pool.connect = connect;
        return NEVER;
      };
    },
    /** Checks out every connection, and returns a function that gives them back. */
    async exhaust(): Promise<() => void> {
      const clients = await Promise.all(times(10, () => pool.connect()));
      return () => {
        for (const client of clients.splice(0)) client.release();
      };
    },
  };
}

function selectOne(tx: pg.PoolClient): Promise<unknown> {
  return tx.query('select 1');
}

function promptly<T>(call: Promise<T>): Promise<T> {
  const timeout = sleep(PROMPTLY_MS, undefined, { ref: false });
  return Promise.race([call, timeout.then(() => Promise.reject(new Error('The call is stuck.')))]);
}

describe.skipIf(!hasServers).concurrent.each(['PostgreSQL', 'Redis'])('locks on %s', (backend) => {
  test('calls for one lock run in order while other calls keep the pool backed up', async (context) => {
    const { holdfast } = await openTwo(context, backend);
    const backlog = times(100, (at) => holdfast.withLock(`other/${at}`, () => sleep(300)));
    const order: number[] = [];
    const calls = [];
    for (let at = 0; at < 20; at++) {
      calls.push(holdfast.withLock('accounts/1', () => order.push(at)));
      await sleep(100);
    }
    await Promise.all([...backlog, ...calls]);
    context.expect(order).toEqual(times(20, (at) => at));
  });

  test('calls for one lock stay in order after an exhausted pool forces the first ones to release it', async (context) => {
    const { expect } = context;
    const { holdfast, other, exhaust } = await openTwo(context, backend);
    const grant = await other.locks.acquire('stock');
    const order: number[] = [];
    const calls: Promise<unknown>[] = [
      holdfast.withIdempotencyKey('first', () => order.push(1), { lock: 'stock' }),
      holdfast.withLock('stock', () => order.push(2), { ttl: '20s' }),
    ];
    await expect.poll(async () => (await other.locks.inspect('stock')).waiters).toHaveLength(2);
    const free = await exhaust();
    try {
      await grant.release();
      // This only gets the lock once both calls have given it back.
      await other.withLock('stock', selectOne);
      calls.push(holdfast.withLock('stock', () => order.push(3)));
      calls.push(holdfast.withLock(['stock', 'warehouse'], () => order.push(4)));
    } finally {
      free();
    }
    await Promise.all(calls);
    expect(order).toEqual([1, 2, 3, 4]);
  });

  test("a call for an uncontended lock doesn't wait behind calls for a busy one after the pool recovers", async (context) => {
    const { holdfast, other, exhaust } = await openTwo(context, backend);
    const grant = await other.locks.acquire('hot');
    const free = await exhaust();
    const behind = holdfast.withLock('behind', selectOne);
    await sleep(1_500);
    const giveUp = new AbortController();
    const { signal } = giveUp;
    const waiters = Promise.allSettled(
      times(3_000, () => holdfast.withLock('hot', selectOne, { signal })),
    );
    free();
    try {
      await holdfast.withLock('free', selectOne, { waitTimeout: '20s' });
    } finally {
      giveUp.abort();
      await Promise.all([behind, waiters]);
      await grant.release();
    }
  });

  test('every call finishes even if one connection attempt hangs', async (context) => {
    const { holdfast, hangNextConnect } = await openTwo(context, backend);
    const [isInside, isFreed] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
    const slow = holdfast.withLock('slow', () =>
      Promise.all([isInside.resolve(), isFreed.promise]),
    );
    await isInside.promise;
    hangNextConnect();
    const calls = times(20, (at) => holdfast.withLock(`seats/${at}`, selectOne));
    await promptly(Promise.all(calls)).finally(isFreed.resolve);
    await slow;
  });

  test('a call whose `begin` gets no response finishes on another connection', async (context) => {
    const { holdfast, other, silenceNext } = await openTwo(context, backend);
    const isSent = silenceNext(/^begin.*stock/s);
    const call = holdfast.withLock('stock', selectOne);
    await isSent;
    await promptly(Promise.all([call, other.withLock('stock', selectOne)]));
  });

  test("a leader's write finishes on another connection if its `begin` gets no response", async (context) => {
    const { holdfast, silenceNext } = await openTwo(context, backend);
    await holdfast.election('poller').run(async (leadership) => {
      const isSent = silenceNext(/^begin.*poller/s);
      await promptly(Promise.all([isSent, holdfast.withFence(leadership, selectOne)]));
    });
  });

  test('a call whose commit gets no response frees its lock, and reports an unknown outcome', async (context) => {
    const { holdfast, other, silenceNext } = await openTwo(context, backend);
    const isSent = silenceNext(/holdfast_callback; commit/);
    const call = holdfast.withLock('stock', selectOne).catch((error) => error);
    await isSent;
    await promptly(Promise.all([holdfast, other].map((one) => one.withLock('stock', selectOne))));
    await holdfast.close();
    context.expect(await call).toMatchObject({ outcome: 'unknown' });
  });

  test('tryWithLock waits for a connection if its lock is free', async (context) => {
    const { holdfast } = await openTwo(context, backend);
    const backlog = times(24, (at) => holdfast.withLock(`other/${at}`, () => sleep(1_000)));
    context.expect(await holdfast.tryWithLock('free', () => 7)).toEqual({ ran: true, value: 7 });
    await Promise.all(backlog);
  });

  test('tryWithLock sees that this process holds the lock, even if every slot is taken', async (context) => {
    const { holdfast } = await openTwo(context, backend);
    const [waitUntilAllAreInside, isFreed] = [barrier(9), Promise.withResolvers<void>()];
    const stay = () => waitUntilAllAreInside().then(() => isFreed.promise);
    const holders = times(8, (at) => holdfast.withLock(`reports/${at}`, stay));
    await waitUntilAllAreInside();
    const result = await holdfast.tryWithLock('reports/0', selectOne).finally(isFreed.resolve);
    context.expect(result).toEqual({ ran: false });
    await Promise.all(holders);
  });

  test('tryWithLock times out on an exhausted pool without failing the withLock queued behind it', async (context) => {
    const { holdfast, exhaust } = await openTwo(context, backend);
    const free = await exhaust();
    const tried = holdfast.tryWithLock('report', selectOne).catch((error) => error);
    const waiting = holdfast.withLock('report', selectOne);
    context
      .expect(await promptly(tried).finally(free))
      .toMatchObject({ code: 'deadline-exceeded' });
    await waiting;
  });

  test('withLock releases its lock while one of its `guards` is unresponsive', async (context) => {
    const { holdfast, other } = await openTwo(context, backend);
    const [isFencing, isBack] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
    const guard = { fence: () => Promise.resolve(isFencing.resolve()).then(() => isBack.promise) };
    const call = holdfast.withLock('stock', selectOne, { guards: [guard] });
    await isFencing.promise;
    await promptly(other.withLock('stock', selectOne)).finally(isBack.resolve);
    await call;
  });

  test('all the calls for one lock fail together if the pool stays exhausted', async (context) => {
    const { holdfast, exhaust } = await openTwo(context, backend);
    const free = await exhaust();
    const calls = times(20, () => holdfast.withLock('stock', selectOne).catch((error) => error));
    const errors = await Promise.all(calls).finally(free);
    const message = context.expect.stringContaining('`poolSize`');
    const expected = { code: 'deadline-exceeded', outcome: 'rejected', message };
    context.expect(errors).toMatchObject(times(20, () => expected));
  }, 110_000);
});

describe.skipIf(!hasServers).concurrent('a busy pool', () => {
  test('withIdempotencyKey waits for over a minute in a queue that keeps moving', async (context) => {
    const { holdfast } = await openTwo(context, 'Redis');
    const backlog = times(64, (at) => holdfast.withLock(`other/${at}`, () => sleep(8_000)));
    const calls = [
      holdfast.withIdempotencyKey('plain', () => 'ran'),
      holdfast.withIdempotencyKey('locked', () => 'ran', { lock: 'stock' }),
      holdfast.withIdempotencyKey('behind', () => 'ran', { lock: 'stock' }),
    ];
    context.expect(await Promise.all(calls)).toEqual(['ran', 'ran', 'ran']);
    await Promise.all(backlog);
  }, 110_000);

  test("an idle callback isn't rolled back while the pool works through a long queue", async (context) => {
    const { holdfast, pool } = await openTwo(context, 'PostgreSQL');
    await holdfast.withLock('import', () =>
      Promise.all(times(450, () => pool.query('select pg_sleep(1)'))),
    );
  }, 110_000);

  test("an idle callback isn't rolled back because one connection attempt hangs", async (context) => {
    const { holdfast, hangNextConnect } = await openTwo(context, 'PostgreSQL');
    await holdfast.withLock('import', () => {
      hangNextConnect();
      return sleep(46_000);
    });
  }, 110_000);

  test("a callback that keeps making nested calls doesn't starve other calls", async (context) => {
    const { holdfast } = await openTwo(context, 'PostgreSQL');
    const [waitUntilBusy, isBusy] = [barrier(8), Promise.withResolvers<void>()];
    let isDone = false;
    const repeat = async (name: string) => {
      while (!isDone) await holdfast.withLock(name, () => waitUntilBusy().then(isBusy.resolve));
    };
    // The outer callback has a slot too, so only seven nested calls can be inside at once.
    void waitUntilBusy();
    const outer = holdfast.withLock('import', () =>
      Promise.all(times(30, (at) => repeat(`rows/${at}`))),
    );
    await isBusy.promise;
    await promptly(holdfast.withLock('free', selectOne)).finally(() => {
      isDone = true;
    });
    await outer;
  });

  test("nested calls with `guards` don't take their locks until they can get a connection", async (context) => {
    const { holdfast } = await openTwo(context, 'Redis');
    let held = 0;
    let heldMax = 0;
    const counter = {
      async fence() {
        heldMax = Math.max(heldMax, ++held);
      },
    };
    const guards = [counter, holdfast];
    await holdfast.withLock('import', () =>
      Promise.all(times(200, (at) => holdfast.withLock(`rows/${at}`, () => held--, { guards }))),
    );
    context.expect(heldMax).toBeLessThanOrEqual(20);
  });

  test("warns about an idle callback, but not about one that's running a long query", async (context) => {
    const { holdfast, logs } = await openTwo(context, 'PostgreSQL');
    await Promise.all([
      holdfast.withLock('idle', (tx) => sleep(16_000).then(() => selectOne(tx))),
      holdfast.withLock('busy', (tx) => tx.query('select pg_sleep(13)').then(() => sleep(3_000))),
    ]);
    const warnings = logs.filter((text) => text.includes("hasn't sent a query"));
    context.expect(warnings).toEqual([context.expect.stringContaining('"idle"')]);
  });
});
