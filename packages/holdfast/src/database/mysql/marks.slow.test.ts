/**
 * Tests the guard's tables with unusual connection settings and concurrent transactions, and counts
 * the statements that the guard sends.
 */
import { randomUUID } from 'node:crypto';
import { CamelCasePlugin, Kysely, MysqlDialect } from 'kysely';
import type { PoolConnection, PoolOptions } from 'mysql2/promise';
import { describe, expect, it } from 'vitest';
import {
  admin,
  customers,
  guardPool,
  lacking,
  locks,
  product,
  select,
  takeGrants,
  useShop,
} from '#support/orms/mysql-shop.ts';
import { createHoldfast } from './index.ts';

useShop();

const sell = (tx: PoolConnection) => tx.query("insert into sales (customer) values ('ann')");
const newNames = (length: number) => Array.from({ length }, () => randomUUID());

it.skipIf(lacking)(
  "a short `waitTimeout` doesn't limit how long the callback waits for its own rows",
  async () => {
    const { holdfast, pool } = await guardPool();
    const readLimit = async (from: Pick<PoolConnection, 'query'>) =>
      (await from.query('select @@innodb_lock_wait_timeout'))[0];
    expect(await holdfast.withLock('a', readLimit, { waitTimeout: '10s' })).toEqual(
      await readLimit(pool),
    );
  },
);

describe.skipIf(lacking)("calls for unrelated locks and IDs aren't blocked", () => {
  /** Opens a guard with empty tables, where a single InnoDB gap lock would cover many keys. */
  async function openEmpty() {
    await admin.query('drop table if exists holdfast_marks, holdfast_idempotency_keys');
    const { holdfast, pool } = await guardPool();
    await holdfast.withLock('a', () => {});
    async function useOthers(): Promise<void> {
      for (const name of newNames(32)) {
        await locks.withLock(name, (grant) => holdfast.fence(grant, { waitTimeout: '5s' }));
        await holdfast.withIdempotencyKey(name, () => {}, { waitTimeout: '5s' });
      }
    }
    return { holdfast, pool, useOthers };
  }

  it('by a transaction that the application fenced itself', async () => {
    const { holdfast, pool, useOthers } = await openEmpty();
    const { lock, old } = await takeGrants();
    const tx = await pool.getConnection();
    await tx.query('start transaction');
    await holdfast.fence(old, { tx, lock });
    await useOthers();
  });

  it('by a `withFence` call that raced a rolled-back transaction to insert the same high-water mark', async () => {
    const { holdfast, useOthers } = await openEmpty();
    const { lock, old, next } = await takeGrants();
    const [missed, inserted, gaveWay] = [
      Promise.withResolvers<void>(),
      Promise.withResolvers<void>(),
      Promise.withResolvers<void>(),
    ];
    let phase = 'opening';
    const racer = await guardPool({}, async (text) => {
      if (phase === 'inserting') gaveWay.resolve();
      if (phase !== 'racing' || !text.startsWith('insert')) return;
      missed.resolve();
      await inserted.promise;
      phase = 'inserting';
    });
    phase = 'racing';
    // A single-use token is compared before it's saved, so its row is updated first and inserted in a separate statement.
    const racing = racer.holdfast.withFence(next, useOthers, { lock, rule: 'single-use' });
    await missed.promise;
    const fail = async () => {
      inserted.resolve();
      await gaveWay.promise;
      throw new Error('no');
    };
    await expect(holdfast.withFence(next, fail, { lock })).rejects.toThrow(/^no$/);
    await racing;
    await expect(holdfast.fence(old, { lock })).rejects.toMatchObject({ code: 'stale-token' });
  });

  it('by withIdempotencyKey after a concurrent duplicate has rolled back', async () => {
    const { holdfast, useOthers } = await openEmpty();
    const racer = await guardPool();
    let racing: Promise<unknown> | undefined;
    const failing = holdfast.withIdempotencyKey('raced', async () => {
      racing = racer.holdfast.withIdempotencyKey('raced', useOthers);
      const waits = () =>
        select("select 1 from information_schema.processlist where state = 'User lock'");
      await expect.poll(waits, { timeout: 10_000 }).toHaveLength(1);
      throw new Error('no');
    });
    await expect(failing).rejects.toThrow(/^no$/);
    await racing;
  });
});

describe.skipIf(lacking).each<[string, PoolOptions, string?]>([
  ['latin1', { charset: 'latin1' }],
  ['three-byte utf8', { charset: 'utf8' }],
  ['bytes', { charset: 'binary' }],
  ['no typeCast', { typeCast: false }],
  ['a typeCast that parses JSON', { typeCast: (_, next) => parseIfJson(next()) }],
  ['rowsAsArray', { rowsAsArray: true }],
  ['nestTables', { nestTables: true }],
  ['no FOUND_ROWS', { flags: ['-FOUND_ROWS'] }],
  ['another time zone', { timezone: '-03:00' }, "set time_zone = '+09:00'"],
  ['no autocommit', {}, 'set autocommit = 0'],
  ['limits', {}, 'set sql_select_limit = 0, sql_safe_updates = 1'],
  [
    'another sql_mode',
    {},
    `set sql_mode = 'NO_BACKSLASH_ESCAPES,${product === 'MySQL' ? 'ANSI' : 'ORACLE,EMPTY_STRING_IS_NULL'}'`,
  ],
])('a connection with %s', (_, options, statement = 'do 0') => {
  async function open() {
    const opened = await guardPool({ ...options, connectionLimit: 1 });
    await opened.pool.query(statement);
    return opened;
  }

  it('keeps ids and results intact', async () => {
    const { holdfast, pool } = await open();
    const dialect = new MysqlDialect({ pool: pool.pool as never });
    const kysely = await createHoldfast(new Kysely({ dialect, plugins: [new CamelCasePlugin()] }), {
      locks,
    });
    const id = `🎫 ${randomUUID()}`;
    await holdfast.withIdempotencyKey(id, (tx) => sell(tx).then(() => 'é 🎫'));
    expect(await holdfast.withIdempotencyKey(id, () => 'again')).toBe('é 🎫');
    expect(await kysely.withIdempotencyKey(id, () => 'again')).toBe('é 🎫');
    for (let round = 0; round < 2; round++) await holdfast.withLock([id, 'a'], () => {});
    expect(await customers()).toEqual(['ann']);
  });

  it('runs a job and its effect once, and stores its times in UTC', async () => {
    const { holdfast, pool } = await open();
    const readSettings = async () =>
      (await pool.query('select connection_id(), @@autocommit, @@sql_safe_updates limit 1'))[0];
    const before = await readSettings();
    const id = `🎫 ${randomUUID()}`;
    const jobs = holdfast.defineJob(id, (text: string, job) =>
      job.effect(id, () => text, {
        payload: null,
        store: (tx, answer) => sell(tx).then(() => answer),
      }),
    );
    const tx = await pool.getConnection();
    await tx.query('start transaction');
    expect((await jobs.enqueue('é 🎫', { id, tx })).created).toBe(true);
    await tx.commit().then(() => tx.release());
    expect([
      await jobs.enqueueAndWait('é 🎫', { id }),
      (await jobs.enqueue('é 🎫', { id })).created,
    ]).toEqual(['é 🎫', false]);
    expect(await customers()).toEqual(['ann']);
    expect(
      await select(
        `select state, timestampdiff(hour, updated_at, utc_timestamp()) as hours from holdfast_jobs where id = '${id}'`,
      ),
    ).toEqual([{ state: 'completed', hours: 0 }]);
    expect(await readSettings()).toEqual(before);
  });

  it("rejects a stale grant, even in the application's own transaction", async () => {
    const { holdfast, pool } = await open();
    const { lock, old, next, last } = await takeGrants();
    await holdfast.fence(next, { lock });
    await expect(holdfast.withFence(old, sell, { lock })).rejects.toMatchObject({
      code: 'stale-token',
    });
    const tx = await pool.getConnection();
    await tx.query('start transaction');
    await holdfast.fence(last, { tx, lock });
    await expect(holdfast.fence(next, { tx, lock })).rejects.toMatchObject({ code: 'stale-token' });
  });
});

function parseIfJson(value: unknown): unknown {
  return typeof value === 'string' && /^[{\d]/.test(value) ? JSON.parse(value) : value;
}

describe.skipIf(lacking)('the guard', () => {
  it("rejects a client that doesn't return the values of its rows", async () => {
    await expect(guardPool({ typeCast: (field) => field.string()?.length })).rejects.toMatchObject({
      code: 'unsupported',
      message: expect.stringContaining('typeCast'),
    });
  });

  it.each([
    ['NO_BACKSLASH_ESCAPES', String.raw`select '\'; commit; -- '`],
    ['ANSI_QUOTES', String.raw`select '\'' as "\"; commit; -- "`],
  ])("rejects a COMMIT that's hidden in a string unless sql_mode is %s", async (mode, text) => {
    const { holdfast, pool } = await guardPool({ connectionLimit: 1, multipleStatements: true });
    await holdfast.withLock('a', (tx) => tx.query(text));
    await pool.query(`set sql_mode = '${mode}'`);
    await expect(holdfast.withLock('a', (tx) => tx.query(text))).rejects.toThrow("isn't allowed");
  });

  it("releases its own named locks, but not the application's", async () => {
    const { holdfast, pool } = await guardPool({ connectionLimit: 1, rowsAsArray: true });
    await pool.query("do get_lock('own', 0)");
    await holdfast.withLock(newNames(1), sell);
    await expect(
      holdfast.withIdempotencyKey('failing', () => Promise.reject(new Error('no'))),
    ).rejects.toThrow();
    expect((await pool.query('select release_all_locks()'))[0]).toEqual([[1]]);
  });

  it('releases the lease without waiting for the connection to be cleaned up', async () => {
    const [lock] = newNames(1) as [string];
    const isRestoring = Promise.withResolvers<void>();
    const mayRestore = Promise.withResolvers<void>();
    let hasRunCallback = false;
    const { holdfast } = await guardPool({}, (text) => {
      if (!hasRunCallback || !text.includes('release_lock')) return undefined;
      isRestoring.resolve();
      return mayRestore.promise;
    });
    const call = holdfast.withLock(lock, () => {
      hasRunCallback = true;
    });
    await isRestoring.promise;
    await locks.withLock(lock, () => {}, { waitTimeout: '8s' }).finally(mayRestore.resolve);
    await call;
  });

  it.each([
    [5, 1],
    [6, 1_000],
  ])("sends %i statements for %i locks, whether or not they're new", async (statements, count) => {
    const sent: string[] = [];
    const { holdfast } = await guardPool(
      {},
      (text) => text !== 'do 0' && sent.push(text.slice(0, 40)),
    );
    await holdfast.withLock('a', () => {});
    const names = newNames(count);
    for (const kind of ['new', 'known']) {
      sent.length = 0;
      await holdfast.withLock(names, () => {});
      expect(sent, kind).toHaveLength(statements);
    }
  });
});
