/**
 * Tests which transactions a new holder kills and which it leaves alone. `prove progress` covers
 * this with real crashed and frozen processes.
 */
import { readFileSync } from 'node:fs';
import { describe, expect, it, onTestFinished } from 'vitest';
import { MYSQL_ORMS } from '#support/orms/mysql-clients.ts';
import {
  admin,
  clients,
  crashServer,
  customers,
  guardPool,
  lacking,
  locks,
  product,
  select,
  server,
  takeGrants,
  useShop,
} from '#support/orms/mysql-shop.ts';
import { openMemoryBackend } from '../../backend/memory.ts';
import { connect } from '../../client/client.ts';
import { createHoldfast } from './index.ts';

useShop();

/** Shorter than the idle timeout, so that the server doesn't kill the holder by itself. */
const waitTimeout = '8s';
const BEYOND_GRACE = '1500ms';
const KILL = /\bkill\b|^call /;

/** Opens a client as the unprivileged user. Its pool has one connection by default. */
async function open(name = 'mysql2', poolSize = 1, url = server.userUrl) {
  const orm = await MYSQL_ORMS[name]!(url, poolSize);
  onTestFinished(async () => void (await orm.close().catch(() => {})));
  const holdfast = await createHoldfast(orm.client, { locks, poolSize });
  const sell = (customer: string) => async (tx: unknown) =>
    void (await orm.sell(tx, { seat: '1', customer }));

  /**
   * Makes a sale and leaves its transaction open. `finish` resumes it and reports whether it
   * committed.
   */
  async function hold(
    begin: (work: (tx: unknown) => Promise<void>) => Promise<unknown>,
    statement = 'do 0',
  ) {
    const [sold, woken] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
    const call = begin(async (tx) => {
      await sell('holder')(tx);
      sold.resolve();
      await orm.raw(tx, statement);
      await woken.promise;
    });
    await Promise.race([sold.promise, call]);
    const finish = () => {
      woken.resolve();
      return call.then(
        () => true,
        () => false,
      );
    };
    onTestFinished(async () => void (await finish()));
    return finish;
  }

  const withFence = (grant: string, lock: string, work: (tx: unknown) => Promise<void>) =>
    holdfast.withFence(grant, work, { lock, waitTimeout });
  const fence = (grant: string, lock: string, work: (tx: unknown) => Promise<void>) =>
    orm.transact((tx) => holdfast.fence(grant, { tx, lock, waitTimeout }).then(() => work(tx)));
  return { holdfast, sell, hold, withFence, fence };
}

/** Pauses a pool before each statement for which `isDue` returns true. */
function pauseWhen(isDue: (text: string) => boolean) {
  const [reached, resumed] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
  async function intercept(text: string): Promise<void> {
    if (!isDue(text)) return;
    reached.resolve();
    await resumed.promise;
  }
  return { intercept, reached: reached.promise, resume: resumed.resolve };
}

describe.skipIf(lacking).each(clients)('a successor with %s and a pool of one', (name) => {
  it('kills an older holder in the middle of a statement', async () => {
    const [holder, successor] = [await open(name), await open(name)];
    const { lock, old, next } = await takeGrants();
    const finish = await holder.hold((work) => holder.withFence(old, lock, work), 'do sleep(12)');
    await successor.withFence(next, lock, successor.sell('next'));
    expect([await finish(), await customers()]).toEqual([false, ['next']]);
  }, 60_000);

  it('kills a transaction that the application began and fenced itself', async () => {
    await admin.query('drop procedure if exists holdfast_end_holder');
    // Prisma prepares every statement, and MySQL can't prepare the one that creates this procedure.
    // So we copy it from the reference docs, as Prisma users have to.
    if (name === 'Prisma' && product === 'MySQL') {
      const page = readFileSync(
        new URL('../../../../../docs/reference/databases.md', import.meta.url),
        'utf8',
      );
      await admin.query(/create procedure holdfast_end_holder[^`]+/.exec(page)![0]);
    }
    // Prisma would roll back its own transaction after five seconds, so the holder always uses
    // mysql2.
    const [holder, successor] = [await open(), await open(name)];
    const { lock, old, next } = await takeGrants();
    const finish = await holder.hold((work) => holder.fence(old, lock, work));
    await successor.withFence(next, lock, successor.sell('next'));
    expect([await finish(), await customers()]).toEqual([false, ['next']]);
  });
});

describe.skipIf(lacking)('a successor', () => {
  it.each(['withFence', 'fence', 'join'] as const)(
    'kills an idle holder when it wants to %s',
    async (way) => {
      const [holder, { holdfast, sell, ...successor }] = [await open(), await open('mysql2', 2)];
      const { lock, old, next } = await takeGrants();
      await holdfast.fence(old, { lock });
      const finish = await holder.hold((work) => holder.withFence(old, lock, work));
      if (way !== 'join') await successor[way](next, lock, sell('next'));
      else
        await holdfast.withLock('outer', (tx) => holdfast.withLock(lock, sell('next'), { tx }), {
          holdTimeout: waitTimeout,
        });
      expect([await finish(), await customers()]).toEqual([false, ['next']]);
    },
  );

  it.each(['withFence', 'fence', 'withLock'] as const)(
    "uses %s to kill an older holder that made the database's first `fence` call",
    async (way) => {
      const holder = await open();
      const { holdfast, sell, ...successor } = await open('mysql2', way === 'fence' ? 2 : 1);
      await admin.query("update holdfast_marks set mark = null where name = 'backend-id'");
      const { lock, old, next } = await takeGrants();
      const finish = await holder.hold((work) => holder.fence(old, lock, work));
      if (way !== 'withLock') await successor[way](next, lock, sell('next'));
      else await holdfast.withLock(['!first', lock], sell('next'), { waitTimeout });
      expect([await finish(), await customers()]).toEqual([false, ['next']]);
    },
  );

  it("kills an older holder that's saving the backend ID, even while other calls are waiting to read it", async () => {
    const holder = await open();
    const { holdfast, sell } = await open('mysql2', 10);
    await admin.query("update holdfast_marks set mark = null where name = 'backend-id'");
    const { lock, old } = await takeGrants();
    const finish = await holder.hold((work) => holder.fence(old, lock, work));
    const others = Array.from({ length: 12 }, (_, at) =>
      holdfast.withLock(`${lock}/${at}`, () => {}),
    );
    await Promise.all([holdfast.withLock(lock, sell('next'), { waitTimeout: '30s' }), ...others]);
    expect([await finish(), await customers()]).toEqual([false, ['next']]);
  });

  it('kills a holder that took the lock with `withLock(name, fn, { tx })`', async () => {
    const pause = pauseWhen((text) => text.startsWith('commit') && hasRunCallback);
    let hasRunCallback = false;
    const [{ holdfast }, successor] = [await guardPool({}, pause.intercept), await open()];
    const joining = holdfast
      .withLock('outer', async (tx) => {
        await holdfast.withLock('joined', successor.sell('holder'), { tx });
        hasRunCallback = true;
      })
      .catch((error) => error);
    await pause.reached;
    await locks.forceRelease('joined', { reason: 'frozen' });
    const next = await locks.withLock('joined', String);
    await successor.withFence(next, 'joined', successor.sell('next')).finally(pause.resume);
    expect(await joining).toBeInstanceOf(Error);
    expect(await customers()).toEqual(['next']);
  });

  it("kills a holder that's paused in the middle of `fence`", async () => {
    let isFencing = false;
    const pause = pauseWhen((text) => isFencing && text.endsWith('for update'));
    const [{ holdfast, pool }, successor] = [await guardPool({}, pause.intercept), await open()];
    const { lock, old, next } = await takeGrants();
    await holdfast.fence(old, { lock });
    const tx = await pool.getConnection();
    await tx.query('begin');
    isFencing = true;
    const fencing = holdfast.fence(old, { tx, lock }).catch((error) => error);
    await pause.reached;
    await successor.withFence(next, lock, successor.sell('next')).finally(pause.resume);
    expect(await fencing).toMatchObject({ code: 'unavailable' });
  });

  it("doesn't kill a holder unless it has an older token, the same backend, and the same MySQL user", async () => {
    const [holder, rival] = [await open(), await open('mysql2', 4)];
    await admin.query("create user guest@'127.0.0.1'; grant all on test.* to guest@'127.0.0.1'");
    const guest = await open('mysql2', 1, server.userUrl.replace('shop', 'guest'));
    const { lock, old, next, last } = await takeGrants();
    await using other = await connect(openMemoryBackend());
    const token = await locks.withLock(lock, (grant) => grant.token);
    while ((await other.withLock(lock, (grant) => grant.token)) < token);
    const finish = await holder.hold((work) => holder.withFence(next, lock, work));
    await rival.holdfast.withLock('a', () => {});
    // The rival has cached the pinned backend ID. Removing the pin from the table lets the other
    // backend reach the high-water mark too.
    const unpin = () =>
      admin.query("update holdfast_marks set mark = null where name = 'backend-id'");
    onTestFinished(async () => void (await unpin()));
    const { pool } = await guardPool();
    await unpin();
    const foreign = await createHoldfast(pool, { locks: other });
    const options = { lock, waitTimeout: BEYOND_GRACE } as const;
    const calls = [
      rival.holdfast.fence(old, options),
      rival.holdfast.fence(next, options),
      foreign.fence(await other.withLock(lock, String), options),
    ];
    const codes = await Promise.all(calls.map((call) => call.catch((error) => error.code)));
    expect(codes).toEqual(calls.map(() => 'deadline-exceeded'));
    await unpin();
    await expect(guest.holdfast.fence(last, options)).rejects.toMatchObject({
      code: 'deadline-exceeded',
    });
    expect([await finish(), await customers()]).toEqual([true, ['holder']]);
  });

  it("doesn't kill any holder if its own grant is stale", async () => {
    const { holdfast, pool } = await guardPool();
    const { lock, old, next, last } = await takeGrants();
    await holdfast.fence(last, { lock });
    const tx = await pool.getConnection();
    await tx.query('begin');
    await expect(holdfast.fence(old, { tx, lock })).rejects.toMatchObject({ code: 'stale-token' });
    await expect(holdfast.fence(next, { lock, waitTimeout: BEYOND_GRACE })).rejects.toThrow();
    await tx.query('rollback');
  });

  it.each([
    ['withFence', 'commit'],
    ['fence', 'commit'],
    ['fence', 'rollback'],
  ])(
    "doesn't kill a connection that has just started a new transaction after its %s and %s",
    async (way, end) => {
      const pause = pauseWhen((text) => KILL.test(text));
      const successor = await guardPool({ connectionLimit: 1 }, pause.intercept);
      const { holdfast, pool } = await guardPool({ connectionLimit: 1 });
      const { lock, old, next } = await takeGrants();
      let succeeding: Promise<unknown> | undefined;
      const block = () => {
        succeeding = successor.holdfast.fence(next, { lock, waitTimeout });
        return Promise.race([pause.reached, succeeding]);
      };
      if (way === 'withFence') await holdfast.withFence(old, block, { lock });
      const tx = await pool.getConnection();
      if (way === 'fence') {
        await tx.query('begin');
        await holdfast.fence(old, { tx, lock }).then(block);
        await tx.query(end);
      }
      await tx.query('begin');
      await tx.query("insert into sales (customer) values ('innocent')");
      pause.resume();
      await succeeding;
      await tx.query('commit');
      expect(await customers()).toEqual(['innocent']);
    },
  );

  it("doesn't kill an unrelated connection that reuses the holder's ID after a restart", async () => {
    const { holdfast, pool } = await guardPool({ connectionLimit: 1 });
    const { lock, old, next } = await takeGrants();
    await holdfast.fence(old, { lock });
    const tx = await pool.getConnection();
    // A prepared transaction keeps its uncommitted high-water mark across the restart, which
    // simulates a long rollback.
    await tx.query("xa start 'holder'");
    await holdfast.fence(old, { tx, lock });
    await tx.query("xa end 'holder'");
    await tx.query("xa prepare 'holder'");
    await crashServer();
    onTestFinished(async () => void (await select("xa rollback 'holder'")));
    let innocent = await pool.getConnection();
    while (innocent.threadId < tx.threadId) {
      innocent.destroy();
      innocent = await pool.getConnection();
    }
    expect(innocent.threadId).toBe(tx.threadId);
    await expect(
      (await open()).holdfast.fence(next, { lock, waitTimeout: BEYOND_GRACE }),
    ).rejects.toMatchObject({ code: 'deadline-exceeded' });
    await innocent.query('do 0');
  }, 60_000);
});
