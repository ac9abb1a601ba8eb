/** How a call of `db.follow` begins and ends, and how it meets the other calls of the guard. */

import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import { setTimeout as sleep } from 'node:timers/promises';
import type pg from 'pg';
import { describe, expect, onTestFinished, test } from 'vitest';
import { deferred } from '../../../packages/holdfast/src/base/deferred.ts';
import { breakHold } from '../../../packages/holdfast/src/client/break-hold.ts';
import { guardPostgres } from '../../../packages/holdfast/src/database/postgres/index.ts';
import { guardSqlite } from '../../../packages/holdfast/src/database/sqlite/index.ts';
import { followQueries } from '../../../packages/holdfast/src/follow/index.ts';
import { locate } from '../../../scripts/packages.mjs';
import { stayInside } from '../../suites/database/scene.ts';
import { asRole } from '../../support/orms/database.ts';
import { hasPostgres, startClient } from '../../support/postgres-engine.ts';
import { runOnce } from '../../support/schedules.ts';
import { eventually } from '../../support/waiting.ts';
import { FAILURE, outcomeOf, STALE, transact, useShop } from './shop.ts';

describe.skipIf(!hasPostgres).each(['a directory', 'the same database'] as const)(
  'follow, with locks in %s',
  (locks) => {
    const shop = useShop(locks);

    test('callers take turns, and lose no update', async () => {
      const { db, sell } = await shop.open();
      const append = async () => await sell(String((await shop.sales()).length));
      const expected = Array.from({ length: 20 }, (_, at) => String(at));
      await Promise.all(expected.map(() => db.follow(shop.seat, append)));
      expect(await shop.sales()).toEqual(expected);
    });

    test('a wrong signal and a mistyped option are refused', async () => {
      const { db } = await shop.open();
      for (const options of [{ signal: new AbortController() }, { timeout: '5s' }])
        expect(await outcomeOf(db.follow(shop.seat, () => {}, options as never))).toBe(
          'invalid-argument',
        );
    });

    test('a further guard does not wrap the methods of pg again', async () => {
      const { query } = (await shop.open()).pool;
      expect((await shop.open()).pool.query).toBe(query);
    });

    test.each([0, 1_000])('it takes %i names', async (length) => {
      const { db, sell } = await shop.open();
      await db.follow(
        Array.from({ length }, (_, at) => `${shop.seat}/${at}`),
        () => sell('ann'),
      );
      expect(await shop.sales()).toEqual(['ann']);
    });

    test('the call fails although the work swallows a refusal, and the refusal is reported once', async () => {
      const refusals: string[] = [];
      const { db, sell } = await shop.open({ onRefuse: ({ resource }) => refusals.push(resource) });
      const work = () => Promise.allSettled([sell('old'), sell('old')]);
      await expect(shop.followReplaced(db, work)).rejects.toMatchObject(STALE);
      expect([refusals, await shop.sales()]).toEqual([[shop.seat], []]);
    });

    test('a successor ends the open transaction of a holder that knows nothing', async () => {
      const { db, pool, sell } = await shop.open();
      const late = shop.followUnaware(db, (replace) =>
        transact(pool, (tx) => sell('old', tx).then(replace)),
      );
      await expect(late).rejects.toMatchObject(STALE);
      expect(await shop.sales()).toEqual([]);
    });

    test('a received grant fails as stale even if the callback swallows the failed commit', async () => {
      const refusals: string[] = [];
      const { db, pool, sell } = await shop.open({
        onRefuse: ({ resource }) => refusals.push(resource),
      });
      const late = shop.followUnaware(db, (replace) =>
        transact(pool, (tx) => sell('old', tx).then(replace)).catch(() => {}),
      );
      await expect(late).rejects.toMatchObject(STALE);
      expect([refusals, await shop.sales()]).toEqual([[shop.seat], []]);
    });

    test('an owned lock fails as stale after a swallowed commit, while its successor is still working', async () => {
      const { db, pool, sell } = await shop.open();
      const { seat: lock, locks, other } = shop;
      const [grant] = await locks.ownedLocks.acquire(lock, { owner: 'checkout', ttl: '2m' });
      let leave!: () => Promise<unknown>;
      const replace = async (): Promise<void> => {
        await locks.ownedLocks.release(lock, { owner: 'checkout' });
        leave = await other.outside(() => stayInside((stay) => other.withLock(lock, stay)));
      };
      const work = () => transact(pool, (tx) => sell('old', tx).then(replace)).catch(() => {});
      const outcome = await outcomeOf(db.follow(grant!, work, { lock }));
      await leave();
      expect([outcome, await shop.sales()]).toEqual(['stale-token', []]);
    });

    test('a connection that is lost during the commit fails the call even if nobody has taken over', async () => {
      const { db, pool, sell } = await shop.open();
      const killBackend = async (tx: pg.PoolClient): Promise<void> => {
        await sell('ann', tx);
        const { rows } = await tx.query('select pg_backend_pid() as pid');
        // The synchronous call keeps the client from noticing until it has sent the commit.
        const kill = `select pg_terminate_backend(${rows[0].pid}, 10000)`;
        execFileSync(locate('psql')!, [shop.server.url, '-c', kill]);
      };
      const call = db.follow(shop.seat, () => transact(pool, killBackend).catch(() => {}));
      await expect(call).rejects.toMatchObject({ code: 'unavailable', outcome: 'unknown' });
      expect(await shop.sales()).toEqual([]);
    });

    test('losing an idle connection after its commit leaves the call alone', async () => {
      const { db, pool, sell } = await shop.open();
      await db.follow(shop.seat, async () => {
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

    test('a replaced holder fails as stale even if it swallows the error from starting a job', async () => {
      const { db } = await shop.open();
      const jobs = db.defineJob(shop.seat, () => {});
      const late = shop.followReplaced(db, () =>
        jobs.enqueue(undefined, { id: '1' }).catch(() => {}),
      );
      await expect(late).rejects.toMatchObject(STALE);
      expect(await db.jobs.get(shop.seat, '1')).toBeUndefined();
    });

    test('a loss aborts the signal, whose listeners cannot write', async () => {
      const { db, sell } = await shop.open();
      const written = deferred<string>();
      const leave = await stayInside((stay) =>
        db.follow(shop.seat, ({ signal }) => {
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

    test("the caller's signal asks the work to end, and lets it tidy up", async () => {
      const { db, sell } = await shop.open();
      const request = new AbortController();
      const work = ({ signal }: { signal: AbortSignal }) => {
        request.abort();
        return sell(`aborted: ${signal.aborted}`);
      };
      await db.follow(shop.seat, work, { signal: request.signal });
      await expect(db.follow(shop.seat, work, { signal: request.signal })).rejects.toMatchObject({
        code: 'cancelled',
      });
      expect(await shop.sales()).toEqual(['aborted: true']);
    });

    test('after the time limit, the lock is free, and the work cannot write', async () => {
      const { db, sell } = await shop.open();
      const written = deferred<string>();
      const work = ({ signal }: { signal: AbortSignal }) =>
        once(signal, 'abort').then(() => outcomeOf(sell('old')).then(written.resolve));
      const call = db.follow(shop.seat, work, { timeLimit: '50ms' });
      await expect(call).rejects.toMatchObject({ code: 'deadline-exceeded', outcome: 'unknown' });
      expect(await written.promise).toBe('stale-token');
      await db.follow(shop.seat, () => {}, { wait: '10s' });
    });

    test('an open transaction of failed work cannot commit, and a warning names the remedy', async () => {
      const { db, pool, sell } = await shop.open();
      let commit!: () => Promise<void>;
      const failed = db.follow(shop.seat, async () => {
        commit = await stayInside((stay) => transact(pool, (tx) => sell('old', tx).then(stay)));
        throw FAILURE;
      });
      await expect(failed).rejects.toBe(FAILURE);
      await expect(commit()).rejects.toMatchObject({ code: 'stale-token' });
      expect(await shop.sales()).toEqual([]);
      expect(shop.warnings).toMatchObject([{ message: expect.stringContaining('db.outside') }]);
    });

    test('after close, interrupted work stays refused, and other code is left alone', async () => {
      const { db, sell } = await shop.open();
      const leave = await stayInside((stay) =>
        db.follow(shop.seat, () => stay().then(() => sell('old'))),
      );
      await db.close();
      await expect(leave()).rejects.toMatchObject({ code: 'closed', outcome: 'unknown' });
      await expect(db.follow(shop.seat, () => {})).rejects.toMatchObject({
        code: 'closed',
        outcome: 'rejected',
      });
      await sell('innocent');
      expect(await shop.sales()).toEqual(['innocent']);
    });

    test('a drain lets the work finish', async () => {
      const { db, sell } = await shop.open();
      const leave = await stayInside((stay) =>
        db.follow(shop.seat, () => stay().then(() => sell('ann'))),
      );
      await Promise.all([db.close({ drain: '30s' }), sleep(50).then(leave)]);
      expect(await shop.sales()).toEqual(['ann']);
    });

    test('the release does not overtake a write that successful work has sent, but not awaited', async () => {
      const { db, pool, sell } = await shop.open();
      const client = await pool.connect();
      onTestFinished(() => client.release());
      const { write } = await db.follow(shop.seat, () => {
        client.connection.stream.cork();
        setTimeout(() => client.connection.stream.uncork(), 200);
        return { write: outcomeOf(sell('ann', client)) };
      });
      await db.follow(shop.seat, () => {});
      expect(await write).toBe('ok');
    });

    test('the holder uses its grant again while a transaction of its work is open', async () => {
      const { db, pool, sell } = await shop.open();
      const old = await shop.locks.withLock(shop.seat, String);
      await using grant = await shop.locks.acquire(shop.seat);
      await db.follow(grant, () =>
        transact(pool, async (tx) => {
          await sell('own', tx);
          await db.enter(grant, (entered) => sell('enter', entered));
          await db.follow(grant, () => sell('follow'));
          // An older holder neither waits for this transaction, nor ends it.
          await expect(db.outside(() => db.fence(old))).rejects.toMatchObject({
            code: 'stale-token',
          });
        }),
      );
      expect(await shop.sales()).toEqual(['own', 'enter', 'follow']);
    });

    test('nested work needs the outer lock too, and the same name is a deadlock', async () => {
      const { db, sell } = await shop.open();
      const inner = () => db.follow(`${shop.seat}/inner`, () => sell('ann'));
      await db.follow(shop.seat, inner);
      await expect(shop.followReplaced(db, inner)).rejects.toMatchObject(STALE);
      expect(await shop.sales()).toEqual(['ann']);
      const twice = db.follow(shop.seat, async () => await db.follow(shop.seat, () => {}));
      await expect(twice).rejects.toMatchObject({ code: 'deadlock' });
    });

    test('a client that connects within refused work takes locks', async () => {
      const { db } = await shop.open({ follow: followQueries({ strict: true }) });
      const lock = async () =>
        (await startClient(shop.url)).withLock(`${shop.seat}/inner`, () => {}, { wait: '10s' });
      await db.withLock(shop.seat, lock);
      await shop.followReplaced(db, lock);
    });

    test('a reader replaces a writer, and cannot follow', async () => {
      const { db, sell } = await shop.open({ kind: 'read-write-lock' });
      const lock = shop.locks.readWriteLock(shop.seat);
      const writer = await lock.acquire('write');
      const leave = await stayInside((stay) =>
        db.follow({ grant: String(writer) }, () => stay().then(() => sell('old')), {
          lock: shop.seat,
        }),
      );
      await writer.release();
      await using reader = await lock.acquire('read');
      await db.enter(reader, () => {});
      await expect(leave()).rejects.toMatchObject(STALE);
      await expect(db.follow(reader, () => {})).rejects.toMatchObject({ code: 'wrong-lock' });
    });

    test('it follows the lock of an owner across renewals, as does enter, until the next holder', async () => {
      const { db, sell } = await shop.open();
      const { seat: lock, locks } = shop;
      const terms = { owner: 'checkout', ttl: '2m' };
      const [grant] = await locks.ownedLocks.acquire(lock, terms);
      await db.enter(grant!, (tx) => sell('enter', tx), { lock });
      const work = async (): Promise<void> => {
        await locks.ownedLocks.renew(lock, terms);
        await sell('renewed');
        await locks.ownedLocks.release(lock, { owner: terms.owner });
        await db.outside(() => db.withLock(lock, (tx) => sell('new', tx)));
        await sell('old');
      };
      await expect(db.follow(grant!, work, { lock })).rejects.toMatchObject(STALE);
      expect(await shop.sales()).toEqual(['enter', 'renewed', 'new']);
    });

    test('it follows a scheduled run', async () => {
      const { db, sell } = await shop.open();
      await runOnce(shop.locks, shop.seat, (run) =>
        db.follow(run, async () => void (await sell('run'))),
      );
      expect(await shop.sales()).toEqual(['run']);
    });

    test('another replica takes over a job whose attempt hangs', async () => {
      const [first, second] = [await shop.open(), await shop.open()];
      const [entered, wake, written] = [deferred<void>(), deferred<void>(), deferred<string>()];
      const hang = async (): Promise<void> => {
        entered.resolve();
        await wake.promise;
        written.resolve(await outcomeOf(first.sell('old')));
      };
      await first.db
        .defineJob(shop.seat, (_, job) => first.db.follow(job, hang))
        .enqueue(undefined, { id: '1' });
      await entered.promise;
      // While it drains, the first replica keeps its attempt but doesn't compete for the next one.
      const closed = first.db.close({ drain: '1m' });
      const { db, sell } = second;
      db.defineJob(shop.seat, (_, job) =>
        db.follow(job, () => job.complete(async (tx) => void (await sell('new', tx)))),
      );
      await db.jobs.restart(shop.seat, '1');
      await eventually(async () => (await shop.sales()).length > 0, 'the second attempt');
      wake.resolve();
      expect([await written.promise, await shop.sales()]).toEqual(['stale-token', ['new']]);
      await closed;
    });

    test('an attempt that was replaced before it got its lock does not begin', async () => {
      const { db, sell } = await shop.open();
      const outcome = deferred<string>();
      const jobs = db.defineJob(shop.seat, async (_, job) => {
        await shop.other.jobs.cancel(shop.seat, '1');
        outcome.resolve(await outcomeOf(db.follow(job, () => sell('old'))));
      });
      await jobs.enqueue(undefined, { id: '1' });
      expect([await outcome.promise, await shop.sales()]).toEqual(['cancelled', []]);
    });
  },
);

describe.skipIf(!hasPostgres)('follow', () => {
  const shop = useShop();

  test('slow work keeps its transaction beyond the idle limit, and failed work does not, even if no successor may end it', async () => {
    const { db, pool, sell } = await shop.open();
    const otherRole = shop.openPool({}, asRole(shop.server.url, 'migrator'));
    const name = `${shop.seat}/failed`;
    const leave = await stayInside((stay) =>
      db.follow(shop.seat, () => transact(pool, (tx) => sell('slow', tx).then(stay))),
    );
    let commit!: () => Promise<void>;
    const failed = db.follow(name, async () => {
      commit = await stayInside((stay) => transact(otherRole, (tx) => sell('old', tx).then(stay)));
      throw FAILURE;
    });
    await expect(failed).rejects.toBe(FAILURE);
    await db.follow(name, () => sell('new'));
    await expect(commit()).rejects.toThrow(/not queryable|idle-in-transaction/);
    await leave();
    expect(await shop.sales()).toEqual(['slow', 'new']);
  });

  test('the idle limit also covers a transaction that has only locked a table', async () => {
    const { db, pool, sell } = await shop.open();
    const name = `${shop.seat}/failed`;
    const lockTable = (mode: string, stay: () => Promise<void>) =>
      transact(pool, (tx) => tx.query(`lock sales in ${mode} mode`).then(stay));
    const leave = await stayInside((stay) =>
      db.follow(shop.seat, () => lockTable('access share', stay)),
    );
    let commit!: () => Promise<void>;
    const failed = db.follow(name, async () => {
      commit = await stayInside((stay) => lockTable('exclusive', stay));
      throw FAILURE;
    });
    await expect(failed).rejects.toBe(FAILURE);
    const written = await outcomeOf(db.follow(name, () => sell('new'), { timeLimit: '30s' }));
    await leave();
    const committed = await outcomeOf(commit());
    expect(written).toBe('ok');
    expect(committed).toMatch(/not queryable|25P03/);
  });

  test('a full pool ends the call with its wait, and frees the lock', async () => {
    const { db, pool } = await shop.open({}, shop.openPool({ max: 1 }));
    const call = transact(pool, () => db.follow(shop.seat, () => {}, { wait: '1s' }));
    await expect(call).rejects.toMatchObject({ outcome: 'rejected' });
    await db.follow(shop.seat, () => pool.query('select'), { wait: '10s' });
  });

  test('strict refuses a bypass in once, commit and store', async () => {
    const { db, sell } = await shop.open({ follow: followQueries({ strict: true }) });
    const seen: string[] = [];
    const bypass = async () => void seen.push(await outcomeOf(sell('ann')));
    await db.withIdempotencyKey(shop.seat, bypass);
    await db.effect(shop.seat, () => 1, { payload: null, store: bypass });
    await db
      .defineJob(shop.seat, (_, job) => job.saveCheckpoint(1, bypass), { initialCheckpoint: 0 })
      .enqueueAndWait(undefined, { id: '1' });
    expect(seen).toEqual(Array(3).fill('invalid-argument'));
  });

  test('an unawaited bypass does not fail the work, and is free after the commit', async () => {
    const { db, sell } = await shop.open({ follow: followQueries({ strict: true }) });
    const committed = deferred<void>();
    let later: Promise<unknown> | undefined;
    await db.withLock(shop.seat, async (tx) => {
      later = committed.promise.then(() => sell('later'));
      await Promise.allSettled([sell('bypass'), sell('tx', tx)]);
    });
    committed.resolve();
    await later;
    expect(await shop.sales()).toEqual(['tx', 'later']);
  });

  test('bad input says what to do', async () => {
    const { db } = await shop.open();
    const text = await shop.locks.withLock(shop.seat, String);
    // @ts-expect-error: this guard was opened without the option
    await expect(shop.other.follow('a', () => {})).rejects.toThrow('{ follow: followQueries() }');
    for (const follow of [true, false, null, 'strict', { strict: true }, followQueries])
      await expect(shop.open({ follow: follow as never })).rejects.toThrow("'holdfast/follow'");
    await expect(
      guardSqlite(() => undefined as never, { follow: followQueries() } as never),
    ).rejects.toThrow('only works on PostgreSQL');
    expect(() => followQueries({ strict: 'yes' as never })).toThrow('strict: expected a boolean');
    await expect(db.follow('a', () => {}, { signal: 1 as never })).rejects.toThrow('AbortSignal');
    await expect(db.follow('a', undefined as never)).rejects.toThrow('follow(name, work');
    await expect(db.follow(undefined as never, () => {})).rejects.toMatchObject({
      code: 'invalid-token',
    });
    await expect(db.follow({ grant: text }, () => {})).rejects.toThrow('say which one');
    await expect(db.follow(text, () => {}, { lock: shop.seat })).rejects.toMatchObject({
      code: 'invalid-argument',
    });
  });

  test('the engine of a test has followers of its own', async () => {
    const { db, sell } = await shop.open();
    const inTest = await shop.open({ locks: await startClient('memory:') });
    await db.follow(shop.seat, () => inTest.db.follow(shop.seat, () => sell('ann')));
    expect(await shop.sales()).toEqual(['ann']);
  });

  test('long work refreshes its mark, and an open transaction keeps it from being forgotten', async () => {
    const read = async () =>
      (await shop.server.psql(`select at from holdfast_guard.mark where resource = '${shop.seat}'`))
        .stdout;
    const forgetAll = () =>
      shop.server.psql(`select holdfast_guard.forget(0, ${Number.MAX_SAFE_INTEGER})`);
    const { db, pool, sell } = await shop.open({ forgetAfter: '4s' });
    await db.follow(shop.seat, () =>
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
    const db = await guardPostgres(pool, { follow });
    onTestFinished(() => db.close());
    return { db, pool };
  }

  test('the first withLock works inside follow', async () => {
    const { db } = await openInNewDatabase();
    await db.follow('outer', () => db.withLock('inner', (tx) => tx.query('select')));
  });

  test('the first withLock works inside once in strict mode', async () => {
    const { db } = await openInNewDatabase(followQueries({ strict: true }));
    await db.withIdempotencyKey('outer', async () => {
      await db.withLock('inner', (tx) => tx.query('select'));
    });
  });

  test('another guard can be opened inside follow', async () => {
    const { db, pool } = await openInNewDatabase();
    await db.follow('outer', async () => {
      await using inner = await guardPostgres(pool, { follow: followQueries() });
      await inner.withLock('inner', (tx) => tx.query('select'));
    });
  });
});
