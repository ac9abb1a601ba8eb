/**
 * Tests the lifecycle of a `holdfast.follow` call, and how it interacts with the guard's other
 * methods.
 */

import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import { setTimeout as sleep } from 'node:timers/promises';
import type pg from 'pg';
import { describe, expect, onTestFinished, test } from 'vitest';
import { asRole } from '#support/orms/database.ts';
import { hasPostgres, startClient } from '#support/postgres-backend.ts';
import { runOnce } from '#support/schedules.ts';
import { eventually } from '#support/waiting.ts';
import { breakHold } from '../../../packages/holdfast/src/client/break-hold.ts';
import { createHoldfast as createPostgresHoldfast } from '../../../packages/holdfast/src/database/postgres/index.ts';
import { createHoldfast as createSqliteHoldfast } from '../../../packages/holdfast/src/database/sqlite/index.ts';
import { followQueries } from '../../../packages/holdfast/src/follow/index.ts';
import { locate } from '../../../scripts/packages.mjs';
import { stayInside } from '../../suites/database/scene.ts';
import { FAILURE, outcomeOf, STALE, transact, useShop } from './shop.ts';

describe.skipIf(!hasPostgres).each(['a directory', 'the same database'] as const)(
  'follow, with locks in %s',
  (locks) => {
    const shop = useShop(locks);

    test('callers take turns without losing updates', async () => {
      const { holdfast, sell } = await shop.open();
      const append = async () => await sell(String((await shop.sales()).length));
      const expected = Array.from({ length: 20 }, (_, at) => String(at));
      await Promise.all(expected.map(() => holdfast.follow(shop.seat, append)));
      expect(await shop.sales()).toEqual(expected);
    });

    test('has an unknown outcome if another call is rejected after a write', async () => {
      const { holdfast, sell } = await shop.open();
      const call = holdfast.follow(shop.seat, async () => {
        await sell('ann');
        await holdfast.withLock('', () => {});
      });
      await expect(call).rejects.toMatchObject({ code: 'invalid-argument', outcome: 'unknown' });
      expect(await shop.sales()).toEqual(['ann']);
    });

    test('rejects an invalid signal and a mistyped option', async () => {
      const { holdfast } = await shop.open();
      for (const options of [{ signal: new AbortController() }, { timeout: '5s' }])
        expect(await outcomeOf(holdfast.follow(shop.seat, () => {}, options as never))).toBe(
          'invalid-argument',
        );
    });

    test("a second guard doesn't wrap pg's methods again", async () => {
      const { query } = (await shop.open()).pool;
      expect((await shop.open()).pool.query).toBe(query);
    });

    test.each([0, 1_000])('accepts a list of %i locks', async (length) => {
      const { holdfast, sell } = await shop.open();
      await holdfast.follow(
        Array.from({ length }, (_, at) => `${shop.seat}/${at}`),
        () => sell('ann'),
      );
      expect(await shop.sales()).toEqual(['ann']);
    });

    test('fails even if the callback catches the error from a rejected write', async () => {
      const refusals: string[] = [];
      const { holdfast, sell } = await shop.open({
        onReject: ({ resource }) => refusals.push(resource),
      });
      const work = () => Promise.allSettled([sell('old'), sell('old')]);
      await expect(shop.followReplaced(holdfast, work)).rejects.toMatchObject(STALE);
      expect([refusals, await shop.sales()]).toEqual([[shop.seat], []]);
    });

    test("a successor terminates the open transaction of a holder that hasn't noticed it lost the lock", async () => {
      const { holdfast, pool, sell } = await shop.open();
      const late = shop.followUnaware(holdfast, (replace) =>
        transact(pool, (tx) => sell('old', tx).then(replace)),
      );
      await expect(late).rejects.toMatchObject(STALE);
      expect(await shop.sales()).toEqual([]);
    });

    test('fails with stale-token even if the callback catches the error from its commit (serialized grant)', async () => {
      const refusals: string[] = [];
      const { holdfast, pool, sell } = await shop.open({
        onReject: ({ resource }) => refusals.push(resource),
      });
      const late = shop.followUnaware(holdfast, (replace) =>
        transact(pool, (tx) => sell('old', tx).then(replace)).catch(() => {}),
      );
      await expect(late).rejects.toMatchObject(STALE);
      expect([refusals, await shop.sales()]).toEqual([[shop.seat], []]);
    });

    test('fails with stale-token even if the callback catches the error from its commit (owned lock)', async () => {
      const { holdfast, pool, sell } = await shop.open();
      const { seat: lock, locks, other } = shop;
      const [grant] = await locks.ownedLocks.acquire(lock, { owner: 'checkout', ttl: '2m' });
      let leave!: () => Promise<unknown>;
      const replace = async (): Promise<void> => {
        await locks.ownedLocks.release(lock, { owner: 'checkout' });
        leave = await other.outside(() => stayInside((stay) => other.withLock(lock, stay)));
      };
      const work = () => transact(pool, (tx) => sell('old', tx).then(replace)).catch(() => {});
      const outcome = await outcomeOf(holdfast.follow(grant!, work, { lock }));
      await leave();
      expect([outcome, await shop.sales()]).toEqual(['stale-token', []]);
    });

    test('a connection that is lost during the commit fails the call even if nobody has taken over', async () => {
      const { holdfast, pool, sell } = await shop.open();
      const killBackend = async (tx: pg.PoolClient): Promise<void> => {
        await sell('ann', tx);
        const { rows } = await tx.query('select pg_backend_pid() as pid');
        // The synchronous call keeps the client from noticing until it has sent the commit.
        const kill = `select pg_terminate_backend(${rows[0].pid}, 10000)`;
        execFileSync(locate('psql')!, [shop.server.url, '-c', kill]);
      };
      const call = holdfast.follow(shop.seat, () => transact(pool, killBackend).catch(() => {}));
      await expect(call).rejects.toMatchObject({ code: 'unavailable', outcome: 'unknown' });
      expect(await shop.sales()).toEqual([]);
    });

    test("losing an idle connection after its commit doesn't fail the call", async () => {
      const { holdfast, pool, sell } = await shop.open();
      await holdfast.follow(shop.seat, async () => {
        const { rows } = await transact(pool, (tx) =>
          sell('ann', tx).then(() => tx.query('select pg_backend_pid() as pid')),
        );
        const noticed = once(pool, 'error');
        await shop.server.psql(`select pg_terminate_backend(${rows[0].pid})`);
        await noticed;
        await sell('bob');
      });
      expect(await shop.sales()).toEqual(['ann', 'bob']);
    });

    test('a replaced holder fails as stale even if it swallows the error from enqueuing a job', async () => {
      const { holdfast } = await shop.open();
      const jobs = holdfast.defineJob(shop.seat, () => {});
      const late = shop.followReplaced(holdfast, () =>
        jobs.enqueue(undefined, { id: '1' }).catch(() => {}),
      );
      await expect(late).rejects.toMatchObject(STALE);
      expect(await holdfast.jobs.get(shop.seat, '1')).toBeUndefined();
    });

    test("losing the lock aborts the signal, and the signal's listeners can't write", async () => {
      const { holdfast, sell } = await shop.open();
      const written = Promise.withResolvers<string>();
      const leave = await stayInside((stay) =>
        holdfast.follow(shop.seat, ({ signal }) => {
          signal.addEventListener('abort', () => outcomeOf(sell('old')).then(written.resolve));
          return stay();
        }),
      );
      const { token } = (await shop.locks.inspect(shop.seat)).holders[0]!;
      const hold = { name: shop.seat, token, generation: 0, reason: 'a test' };
      await breakHold(shop.locks.context, hold, new AbortController().signal);
      expect(await written.promise).toBe('stale-token');
      await expect(leave()).rejects.toMatchObject({ code: 'lock-lost', outcome: 'unknown' });
    });

    test("the caller's signal asks the callback to stop, but still lets it write to clean up", async () => {
      const { holdfast, sell } = await shop.open();
      const request = new AbortController();
      const work = ({ signal }: { signal: AbortSignal }) => {
        request.abort();
        return sell(`aborted: ${signal.aborted}`);
      };
      await holdfast.follow(shop.seat, work, { signal: request.signal });
      await expect(
        holdfast.follow(shop.seat, work, { signal: request.signal }),
      ).rejects.toMatchObject({
        code: 'cancelled',
      });
      expect(await shop.sales()).toEqual(['aborted: true']);
    });

    test("after the timeout, the lock is free and the callback can't write", async () => {
      const { holdfast, sell } = await shop.open();
      const written = Promise.withResolvers<string>();
      const work = ({ signal }: { signal: AbortSignal }) =>
        once(signal, 'abort').then(() => outcomeOf(sell('old')).then(written.resolve));
      const call = holdfast.follow(shop.seat, work, { holdTimeout: '50ms' });
      await expect(call).rejects.toMatchObject({ code: 'deadline-exceeded', outcome: 'unknown' });
      expect(await written.promise).toBe('stale-token');
      await holdfast.follow(shop.seat, () => {}, { waitTimeout: '10s' });
    });

    test("a failed callback's open transaction can't commit", async () => {
      const { holdfast, pool, sell } = await shop.open();
      let commit!: () => Promise<void>;
      const failed = holdfast.follow(shop.seat, async () => {
        commit = await stayInside((stay) => transact(pool, (tx) => sell('old', tx).then(stay)));
        throw FAILURE;
      });
      await expect(failed).rejects.toBe(FAILURE);
      await expect(commit()).rejects.toMatchObject({ code: 'stale-token' });
      expect(await shop.sales()).toEqual([]);
      expect(shop.warnings).toMatchObject([
        { message: expect.stringContaining('holdfast.outside') },
      ]);
    });

    test("a callback that's still running after close() can't write", async () => {
      const { holdfast, sell } = await shop.open();
      const leave = await stayInside((stay) =>
        holdfast.follow(shop.seat, () => stay().then(() => sell('old'))),
      );
      await holdfast.close();
      await expect(leave()).rejects.toMatchObject({ code: 'closed', outcome: 'unknown' });
      await expect(holdfast.follow(shop.seat, () => {})).rejects.toMatchObject({
        code: 'closed',
        outcome: 'rejected',
      });
      await sell('innocent');
      expect(await shop.sales()).toEqual(['innocent']);
    });

    test('a drain lets the callback finish', async () => {
      const { holdfast, sell } = await shop.open();
      const leave = await stayInside((stay) =>
        holdfast.follow(shop.seat, () => stay().then(() => sell('ann'))),
      );
      await Promise.all([holdfast.close({ drain: '30s' }), sleep(50).then(leave)]);
      expect(await shop.sales()).toEqual(['ann']);
    });

    test("the lock isn't released ahead of a write that the callback sent but didn't await", async () => {
      const { holdfast, pool, sell } = await shop.open();
      const client = await pool.connect();
      onTestFinished(() => client.release());
      const { write } = await holdfast.follow(shop.seat, () => {
        client.connection.stream.cork();
        setTimeout(() => client.connection.stream.uncork(), 200);
        return { write: outcomeOf(sell('ann', client)) };
      });
      await holdfast.follow(shop.seat, () => {});
      expect(await write).toBe('ok');
    });

    test('a holder can use its grant again while its callback has a transaction open', async () => {
      const { holdfast, pool, sell } = await shop.open();
      const old = await shop.locks.withLock(shop.seat, String);
      await using grant = await shop.locks.acquire(shop.seat);
      await holdfast.follow(grant, () =>
        transact(pool, async (tx) => {
          await sell('own', tx);
          await holdfast.withFence(grant, (entered) => sell('withFence', entered));
          await holdfast.follow(grant, () => sell('follow'));
          // An older holder neither waits for this transaction nor terminates it.
          await expect(holdfast.outside(() => holdfast.fence(old))).rejects.toMatchObject({
            code: 'stale-token',
          });
        }),
      );
      expect(await shop.sales()).toEqual(['own', 'withFence', 'follow']);
    });

    test('a write in a nested follow is rejected if the outer lock was lost', async () => {
      const { holdfast, sell } = await shop.open();
      const inner = () => holdfast.follow(`${shop.seat}/inner`, () => sell('ann'));
      await holdfast.follow(shop.seat, inner);
      await expect(shop.followReplaced(holdfast, inner)).rejects.toMatchObject(STALE);
      expect(await shop.sales()).toEqual(['ann']);
      const twice = holdfast.follow(
        shop.seat,
        async () => await holdfast.follow(shop.seat, () => {}),
      );
      await expect(twice).rejects.toMatchObject({ code: 'deadlock' });
    });

    test("a lock client that connects inside a callback can take locks, even if that callback can't write", async () => {
      const { holdfast } = await shop.open({ follow: followQueries({ strict: true }) });
      const lock = async () =>
        (await startClient(shop.url)).withLock(`${shop.seat}/inner`, () => {}, {
          waitTimeout: '10s',
        });
      await holdfast.withLock(shop.seat, lock);
      await shop.followReplaced(holdfast, lock);
    });

    test("a reader fences off an earlier writer's callback", async () => {
      const { holdfast, sell } = await shop.open({ kind: 'read-write-lock' });
      const lock = shop.locks.readWriteLock(shop.seat);
      const writer = await lock.acquire('write');
      const leave = await stayInside((stay) =>
        holdfast.follow({ grant: String(writer) }, () => stay().then(() => sell('old')), {
          lock: shop.seat,
        }),
      );
      await writer.release();
      await using reader = await lock.acquire('read');
      await holdfast.withFence(reader, () => {});
      await expect(leave()).rejects.toMatchObject(STALE);
      await expect(holdfast.follow(reader, () => {})).rejects.toMatchObject({ code: 'wrong-lock' });
    });

    test("an owned lock's callback can keep writing across renewals, until the next holder arrives", async () => {
      const { holdfast, sell } = await shop.open();
      const { seat: lock, locks } = shop;
      const terms = { owner: 'checkout', ttl: '2m' };
      const [grant] = await locks.ownedLocks.acquire(lock, terms);
      await holdfast.withFence(grant!, (tx) => sell('withFence', tx), { lock });
      const work = async (): Promise<void> => {
        await locks.ownedLocks.renew(lock, terms);
        await sell('renewed');
        await locks.ownedLocks.release(lock, { owner: terms.owner });
        await holdfast.outside(() => holdfast.withLock(lock, (tx) => sell('new', tx)));
        await sell('old');
      };
      await expect(holdfast.follow(grant!, work, { lock })).rejects.toMatchObject(STALE);
      expect(await shop.sales()).toEqual(['withFence', 'renewed', 'new']);
    });

    test('follows a scheduled run', async () => {
      const { holdfast, sell } = await shop.open();
      await runOnce(shop.locks, shop.seat, (run) =>
        holdfast.follow(run, async () => void (await sell('run'))),
      );
      expect(await shop.sales()).toEqual(['run']);
    });

    test('another replica takes over a job whose attempt hangs', async () => {
      const [first, second] = [await shop.open(), await shop.open()];
      const [entered, wake, written] = [
        Promise.withResolvers<void>(),
        Promise.withResolvers<void>(),
        Promise.withResolvers<string>(),
      ];
      const hang = async (): Promise<void> => {
        entered.resolve();
        await wake.promise;
        written.resolve(await outcomeOf(first.sell('old')));
      };
      await first.holdfast
        .defineJob(shop.seat, (_, job) => first.holdfast.follow(job, hang))
        .enqueue(undefined, { id: '1' });
      await entered.promise;
      // While it drains, the first replica keeps its attempt but doesn't compete for the next one.
      const closed = first.holdfast.close({ drain: '1m' });
      const { holdfast, sell } = second;
      holdfast.defineJob(shop.seat, (_, job) =>
        holdfast.follow(job, () => job.complete(async (tx) => void (await sell('new', tx)))),
      );
      await holdfast.jobs.restart(shop.seat, '1');
      await eventually(async () => (await shop.sales()).length > 0, 'the second attempt');
      wake.resolve();
      expect([await written.promise, await shop.sales()]).toEqual(['stale-token', ['new']]);
      await closed;
    });

    test('an attempt that was replaced before it got its lock never starts', async () => {
      const { holdfast, sell } = await shop.open();
      const outcome = Promise.withResolvers<string>();
      const jobs = holdfast.defineJob(shop.seat, async (_, job) => {
        await shop.other.jobs.cancel(shop.seat, '1');
        outcome.resolve(await outcomeOf(holdfast.follow(job, () => sell('old'))));
      });
      await jobs.enqueue(undefined, { id: '1' });
      expect([await outcome.promise, await shop.sales()]).toEqual(['cancelled', []]);
    });
  },
);

describe.skipIf(!hasPostgres)('follow', () => {
  const shop = useShop();

  test("the idle timeout rolls back a failed callback's transaction, but not a slow callback's", async () => {
    const { holdfast, pool, sell } = await shop.open();
    const otherRole = shop.openPool({}, asRole(shop.server.url, 'migrator'));
    const name = `${shop.seat}/failed`;
    const leave = await stayInside((stay) =>
      holdfast.follow(shop.seat, () => transact(pool, (tx) => sell('slow', tx).then(stay))),
    );
    let commit!: () => Promise<void>;
    const failed = holdfast.follow(name, async () => {
      commit = await stayInside((stay) => transact(otherRole, (tx) => sell('old', tx).then(stay)));
      throw FAILURE;
    });
    await expect(failed).rejects.toBe(FAILURE);
    await holdfast.follow(name, () => sell('new'));
    await expect(commit()).rejects.toThrow(/not queryable|idle-in-transaction/);
    await leave();
    expect(await shop.sales()).toEqual(['slow', 'new']);
  });

  test('the idle timeout also applies to a transaction that has only locked a table', async () => {
    const { holdfast, pool, sell } = await shop.open();
    const name = `${shop.seat}/failed`;
    const lockTable = (mode: string, stay: () => Promise<void>) =>
      transact(pool, (tx) => tx.query(`lock sales in ${mode} mode`).then(stay));
    const leave = await stayInside((stay) =>
      holdfast.follow(shop.seat, () => lockTable('access share', stay)),
    );
    let commit!: () => Promise<void>;
    const failed = holdfast.follow(name, async () => {
      commit = await stayInside((stay) => lockTable('exclusive', stay));
      throw FAILURE;
    });
    await expect(failed).rejects.toBe(FAILURE);
    const written = await outcomeOf(
      holdfast.follow(name, () => sell('new'), { holdTimeout: '30s' }),
    );
    await leave();
    const committed = await outcomeOf(commit());
    expect(written).toBe('ok');
    expect(committed).toMatch(/not queryable|25P03/);
  });

  test('on a full pool, the call fails after `waitTimeout` and frees the lock', async () => {
    const { holdfast, pool } = await shop.open({}, shop.openPool({ max: 1 }));
    const call = transact(pool, () => holdfast.follow(shop.seat, () => {}, { waitTimeout: '1s' }));
    await expect(call).rejects.toMatchObject({ outcome: 'rejected' });
    await holdfast.follow(shop.seat, () => pool.query('select'), { waitTimeout: '10s' });
  });

  test('strict mode rejects a write that bypasses tx in withIdempotencyKey, saveCheckpoint, or `store`', async () => {
    const { holdfast, sell } = await shop.open({ follow: followQueries({ strict: true }) });
    const seen: string[] = [];
    const bypass = async () => void seen.push(await outcomeOf(sell('ann')));
    await holdfast.withIdempotencyKey(shop.seat, bypass);
    await holdfast.effect(shop.seat, () => 1, { payload: null, store: bypass });
    await holdfast
      .defineJob(shop.seat, (_, job) => job.saveCheckpoint(1, bypass), { initialCheckpoint: 0 })
      .enqueueAndWait(undefined, { id: '1' });
    expect(seen).toEqual(Array(3).fill('invalid-argument'));
  });

  test('in strict mode, withLock still commits if the callback catches the error from bypassing tx', async () => {
    const { holdfast, sell } = await shop.open({ follow: followQueries({ strict: true }) });
    const committed = Promise.withResolvers<void>();
    let later: Promise<unknown> | undefined;
    await holdfast.withLock(shop.seat, async (tx) => {
      later = committed.promise.then(() => sell('later'));
      await Promise.allSettled([sell('bypass'), sell('tx', tx)]);
    });
    committed.resolve();
    await later;
    expect(await shop.sales()).toEqual(['tx', 'later']);
  });

  test('errors for invalid input say what to do', async () => {
    const { holdfast } = await shop.open();
    const text = await shop.locks.withLock(shop.seat, String);
    // @ts-expect-error: this guard was opened without the option
    await expect(shop.other.follow('a', () => {})).rejects.toThrow('{ follow: followQueries() }');
    for (const follow of [true, false, null, 'strict', { strict: true }, followQueries])
      await expect(shop.open({ follow: follow as never })).rejects.toThrow("'holdfast/follow'");
    await expect(
      createSqliteHoldfast(() => undefined as never, { follow: followQueries() } as never),
    ).rejects.toThrow('only works on PostgreSQL');
    expect(() => followQueries({ strict: 'yes' as never })).toThrow('strict: expected a boolean');
    await expect(holdfast.follow('a', () => {}, { signal: 1 as never })).rejects.toThrow(
      'AbortSignal',
    );
    await expect(holdfast.follow('a', undefined as never)).rejects.toThrow('follow(name, callback');
    await expect(holdfast.follow(undefined as never, () => {})).rejects.toMatchObject({
      code: 'invalid-token',
    });
    await expect(holdfast.follow({ grant: text }, () => {})).rejects.toThrow(
      'say which lock the callback',
    );
    await expect(holdfast.follow(text, () => {}, { lock: shop.seat })).rejects.toMatchObject({
      code: 'invalid-argument',
    });
  });

  test('a lock from an in-memory backend can be followed inside a real lock with the same name', async () => {
    const { holdfast, sell } = await shop.open();
    const inTest = await shop.open({ locks: await startClient('memory:') });
    await holdfast.follow(shop.seat, () => inTest.holdfast.follow(shop.seat, () => sell('ann')));
    expect(await shop.sales()).toEqual(['ann']);
  });

  test("a callback's high-water mark isn't pruned while it has a transaction open", async () => {
    const read = async () =>
      (await shop.server.psql(`select at from holdfast_guard.mark where resource = '${shop.seat}'`))
        .stdout;
    const forgetAll = () =>
      shop.server.psql(`select holdfast_guard.prune(0, ${Number.MAX_SAFE_INTEGER})`);
    const { holdfast, pool, sell } = await shop.open({ markRetention: '4s' });
    await holdfast.follow(shop.seat, () =>
      transact(pool, async (tx) => {
        await sell('ann', tx);
        await forgetAll();
        const first = await read();
        expect(first).not.toBe('');
        await eventually(async () => (await read()) > first, 'a fresh mark');
      }),
    );
    await forgetAll();
    expect(await read()).toBe('');
  });
});

describe.skipIf(!hasPostgres)('follow, with default options in a new database', () => {
  const shop = useShop();

  async function openInNewDatabase(follow = followQueries()) {
    await shop.server.psql(`create database "${shop.seat}"`);
    const pool = shop.openPool({}, shop.server.url.replace(/postgres$/, shop.seat));
    const holdfast = await createPostgresHoldfast(pool, { follow });
    onTestFinished(() => holdfast.close());
    return { holdfast, pool };
  }

  test('the first withLock works inside follow', async () => {
    const { holdfast } = await openInNewDatabase();
    await holdfast.follow('outer', () => holdfast.withLock('inner', (tx) => tx.query('select')));
  });

  test('the first withLock works inside withIdempotencyKey in strict mode', async () => {
    const { holdfast } = await openInNewDatabase(followQueries({ strict: true }));
    await holdfast.withIdempotencyKey('outer', async () => {
      await holdfast.withLock('inner', (tx) => tx.query('select'));
    });
  });

  test('another guard can be opened inside follow', async () => {
    const { holdfast, pool } = await openInNewDatabase();
    await holdfast.follow('outer', async () => {
      await using inner = await createPostgresHoldfast(pool, { follow: followQueries() });
      await inner.withLock('inner', (tx) => tx.query('select'));
    });
  });
});
