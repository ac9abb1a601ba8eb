/**
 * Tests each client against a real server. `prove orms --long` runs this file with every client,
 * and on MySQL as well as MariaDB.
 */
import { execFileSync } from 'node:child_process';
import { setTimeout as pause } from 'node:timers/promises';
import { createPool } from 'mysql2/promise';
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import { MYSQL_ORMS, type MysqlOrm } from '#support/orms/mysql-clients.ts';
import {
  admin,
  clients,
  crashServer,
  customers,
  lacking,
  locks,
  select,
  server,
  useShop,
} from '#support/orms/mysql-shop.ts';
import type { Holdfast } from '../../index.ts';
import type { Foreign } from '../orms/foreign.ts';
import { createHoldfast, type MysqlHoldfastOptions } from './index.ts';

useShop();
beforeAll(async () => {
  if (lacking) return;
  await admin.query(`create table stock (id int primary key, pieces int);
    insert into stock values ${Array.from({ length: 50 }, (_, id) => `(${id}, 0)`)}; create procedure hidden() commit`);
});

describe.skipIf(lacking).each(clients)('a transaction of %s', (name) => {
  let orm: MysqlOrm;
  let holdfast: Holdfast<unknown>;
  const sell = async (tx: unknown, customer = 'ann') => await orm.sell(tx, { seat: '1', customer });
  const record = (value: string) => `insert into sales (customer) values (${value})`;
  const reopen = (options: MysqlHoldfastOptions) =>
    createHoldfast(orm.client, { locks, poolSize: 3, ...options });

  beforeAll(async () => {
    orm = await MYSQL_ORMS[name]!(server.userUrl, 3);
    holdfast = await reopen({});
  }, 60_000);
  afterAll(() => orm.close());

  it('rejects statements that cause an implicit commit', async () => {
    for (const text of [
      'commit',
      'begin',
      'create table t (a int)',
      'call hidden()',
      'set autocommit = 1',
      'do 1; commit',
      '/*! commit */',
    ]) {
      const refused = holdfast.withLock('a', (tx) => sell(tx).then(() => orm.raw(tx, text)));
      await expect(refused, text).rejects.toThrow();
      expect(await customers(), text).toEqual([]);
    }
    const control = orm.transact(async (tx) => {
      await sell(tx);
      await orm.raw(tx, 'call hidden()');
      throw new Error('no');
    });
    await expect(control).rejects.toThrow();
    expect(await customers()).toEqual(['ann']);
  });

  it('continues after a failed statement or a failed nested transaction', async () => {
    const failing = (inner: unknown) =>
      sell(inner, 'bob').then(() => Promise.reject(new Error('no')));
    await holdfast.withLock('a', async (tx) => {
      await expect(async () => orm.raw(tx, 'insert into stock values (1, 0)')).rejects.toThrow();
      if (orm.nest) await expect(orm.nest(tx, failing)).rejects.toThrow(/^no$/);
      await sell(tx, "it's; commit");
    });
    expect(await customers()).toEqual(["it's; commit"]);
  });

  it("doesn't send queued statements after a deadlock, even if the callback catches the error", async () => {
    const work = async (tx: unknown): Promise<void> => {
      const other = await admin.getConnection();
      // InnoDB rolls back the transaction with fewer changes.
      await other.query('begin; update stock set pieces = pieces + 1 where id > 5');
      await orm.raw(tx, 'update stock set pieces = pieces + 1 where id = 1');
      const waiting = other.query('update stock set pieces = 0 where id = 1; rollback');
      const victim = orm.raw(tx, 'update stock set pieces = 0 where id = 9');
      await Promise.allSettled([victim, orm.raw(tx, record("'queued'")), waiting]);
      other.release();
    };
    await expect(holdfast.withLock('a', work)).rejects.toMatchObject({ code: 'conflict' });
    expect(await customers()).toEqual([]);
    if (name !== 'mysql2') return;
    await orm.transact(work);
    expect(await customers(), 'control').toEqual(['queued']);
  });

  it('stores nothing after its connection is killed, or after it has finished', async () => {
    const killed = holdfast.withLock('a', async (tx) => {
      await sell(tx);
      await orm.raw(tx, `do get_lock('${name}', 0)`);
      const { id } = (await select(`select is_used_lock('${name}') as id`))[0]!;
      await admin.query(`kill ${id}`);
      await sell(tx).catch(() => sell(tx));
    });
    await expect(killed).rejects.toMatchObject({ code: 'unavailable' });
    const { ended } = await holdfast.withLock('a', (tx) => ({ ended: tx }));
    await holdfast.withLock('a', () => expect(sell(ended)).rejects.toThrow());
    expect(await customers()).toEqual([]);
  });

  it('recognizes a lost connection even if the client wraps the error', async () => {
    const killed = holdfast
      .withLock('a', (tx) => orm.raw(tx, 'do sleep(40)'))
      .catch((error) => error);
    const find = () =>
      select("select id from information_schema.processlist where info = 'do sleep(40)'");
    await expect.poll(find, { timeout: 10_000 }).toHaveLength(1);
    await admin.query(`kill ${(await find())[0]!.id}`);
    expect(await killed).toMatchObject({ name: 'HoldfastError', code: 'unavailable' });
  });

  it('cancels the running statement when it times out', async () => {
    const hung = holdfast.withLock('a', (tx) => sell(tx).then(() => orm.raw(tx, 'do sleep(50)')), {
      holdTimeout: '300ms',
    });
    await expect(hung).rejects.toMatchObject({ code: 'deadline-exceeded' });
    await locks.withLock('a', (grant) =>
      holdfast.withFence(grant, (tx) => sell(tx, 'bob'), { waitTimeout: '3s' }),
    );
    expect(await customers()).toEqual(['bob']);
  });

  it('outlives `idleTimeout` while the callback awaits, but not while the process is paused', async () => {
    const hasty = await reopen({ idleTimeout: '1s' });
    await hasty.withLock('a', (tx) => pause(1_300).then(() => sell(tx)));
    const paused = hasty.withLock('a', async (tx) => {
      await sell(tx, 'paused');
      // The child process waits for the high-water mark's row, while this process is blocked
      // waiting for the child.
      const program = `const c = require('mysql2').createConnection('${server.url}');
        c.query('select * from holdfast_marks for update', (error) => process.exit(error ? 1 : 0))`;
      execFileSync(process.execPath, ['-e', program], { timeout: 8_000 });
    });
    await expect(paused).rejects.toMatchObject({ code: 'unavailable' });
    await hasty.withLock('a', (tx) => sell(tx, 'bob'));
    expect(await customers()).toEqual(['ann', 'bob']);
  });

  it("restores the connection's settings afterward", async () => {
    const single = await MYSQL_ORMS[name]!(server.userUrl, 1);
    onTestFinished(async () => void (await single.close()));
    const settings = record(
      "concat_ws(' ', connection_id(), @@wait_timeout, @@net_read_timeout, @@net_write_timeout, @@innodb_lock_wait_timeout, @@autocommit, @@lock_wait_timeout, @@max_sort_length)",
    );
    await single.raw(single.client, 'set wait_timeout = 777');
    await single.raw(single.client, settings);
    const own = await createHoldfast(single.client, { locks, poolSize: 1 });
    await own.defineJob('settings').enqueue(undefined, { id: name });
    await own.withLock('a', (tx) => single.raw(tx, settings));
    await expect(own.withLock('a', () => Promise.reject(new Error('no')))).rejects.toThrow(/^no$/);
    await single.raw(single.client, settings);
    const [before, outer, after] = await customers();
    expect(outer).not.toBe(before);
    expect(after).toBe(before);
  });

  // MikroORM doesn't support joining a lock to a running transaction.
  it.skipIf(name === 'MikroORM')(
    'sees the newest rows after taking a second lock with `{ tx }`',
    async () => {
      const failing = holdfast.withLock('a', async (tx) => {
        await orm.find(tx, '1');
        await holdfast.outside(() => sell(orm.client, 'meanwhile'));
        expect(
          await holdfast.withLock('b', (same) => sell(same).then(() => orm.find(same, '1')), {
            tx,
          }),
        ).toHaveLength(2);
        await holdfast.withLock('a', () => {});
      });
      await expect(failing).rejects.toMatchObject({ code: 'deadlock' });
      expect(await customers()).toEqual(['meanwhile']);
    },
  );

  it('can be started by the application and then protected with `fence(grant, { tx })`', async () => {
    const lock = `own/${name}`;
    const [old, next] = [await locks.withLock(lock, String), await locks.withLock(lock, String)];
    const sellWith = (grant: string, before?: (tx: unknown) => PromiseLike<unknown>) =>
      orm.transact(async (tx) => {
        await before?.(tx);
        await holdfast.fence(grant, { tx, lock });
        await sell(tx, grant === old ? 'old' : 'next');
      });
    await sellWith(old);
    const readEarly = (tx: unknown) =>
      orm
        .find(tx, '1')
        .then(() => holdfast.outside(() => holdfast.withFence(old, (tx) => sell(tx), { lock })));
    await expect(sellWith(next, readEarly)).rejects.toMatchObject({ code: 'conflict' });
    await sellWith(next);
    await expect(sellWith(old)).rejects.toMatchObject({ code: 'stale-token' });
    await expect(holdfast.fence(next, { tx: orm.client, lock })).rejects.toMatchObject({
      code: 'invalid-argument',
    });
    expect(await customers()).toEqual(['old', 'ann', 'next']);
  });
});

describe.skipIf(lacking)('the guard', () => {
  it("rejects a table whose engine doesn't support transactions, and suggests a fix", async () => {
    await admin.query('create table visits (id int) engine = MyISAM');
    onTestFinished(async () => void (await admin.query('drop table visits')));
    await expect(createHoldfast(admin)).rejects.toMatchObject({
      code: 'unsupported',
      message: expect.stringContaining('alter table `visits` engine = InnoDB'),
    });
    await createHoldfast(admin, { unprotectedTables: ['visits'] });
  });

  it("doesn't need the create privilege once its tables exist", async () => {
    await admin.query(
      "create database other; create user app@'127.0.0.1'; grant select, insert, update, delete on other.* to app@'127.0.0.1'",
    );
    const url = server.url.replace('/test', '/other');
    const app = createPool(url.replace('root', 'app'));
    const owner = createPool({ uri: url, multipleStatements: true });
    onTestFinished(() => owner.end().then(() => app.end()));
    const { code, message } = await createHoldfast(app).catch((error) => error);
    expect(code).toBe('permission-denied');
    await owner.query(message.split('"')[1]);
    await using holdfast = await createHoldfast(app);
    expect(await holdfast.defineJob('a', () => 1).enqueueAndWait(undefined, { id: 'a' })).toBe(1);
  });

  it('still rejects an old token after pruning its high-water mark', async () => {
    const holdfast = await createHoldfast(admin, { locks, markRetention: '200ms' });
    onTestFinished(() => holdfast.close());
    const old = await locks.withLock('unused', String);
    await holdfast.withLock('unused', () => {});
    const find = () => select("select 1 from holdfast_marks where mark like '%unused%'");
    expect(await find()).toHaveLength(1);
    await expect.poll(() => holdfast.withLock('a', find), { timeout: 10_000 }).toEqual([]);
    await expect(holdfast.withFence(old, () => {}, { lock: 'unused' })).rejects.toMatchObject({
      code: 'token-too-old',
    });
  });

  it("isn't affected if a query's parameters are modified after `query` was called", async () => {
    const row = { customer: '' };
    await (await createHoldfast(admin, { locks })).withLock('a', (tx) =>
      Promise.all(
        ['ann', 'bob'].flatMap((customer) => {
          row.customer = customer;
          const sql = 'insert into sales set ?';
          return [tx.query(sql, row), tx.query({ sql, values: [row] })];
        }),
      ),
    );
    expect(await customers()).toEqual(['ann', 'ann', 'bob', 'bob']);
  });

  it("doesn't let the callback commit, release, or otherwise control the connection", async () => {
    await (await createHoldfast(admin, { locks })).withLock('a', async (tx) => {
      for (const method of [
        'commit',
        'rollback',
        'beginTransaction',
        'release',
        'destroy',
        'prepare',
        'changeUser',
      ])
        await expect(async () => (tx as Foreign)[method](), method).rejects.toThrow(
          "isn't allowed",
        );
    });
  });

  it.each<[string, (tx: Foreign) => AsyncIterable<unknown>]>([
    ['mysql2', (tx) => tx.connection.query('select * from stock').stream()],
    ['Kysely', (tx) => tx.selectFrom('stock').selectAll().stream()],
    ['Knex', (tx) => tx('stock').stream()],
    ['TypeORM', (tx) => tx.queryRunner.stream('select * from stock')],
  ])('rejects a stream of %s, which would block the transaction', async (name, stream) => {
    const orm = await MYSQL_ORMS[name]!(server.userUrl, 1);
    onTestFinished(async () => void (await orm.close()));
    const holdfast = await createHoldfast(orm.client, { locks });
    const streaming = holdfast.withLock('a', async (tx) => {
      for await (const _ of await stream(tx)) await orm.raw(tx, 'do 1');
    });
    await expect(streaming).rejects.toThrow('in pages');
    await holdfast.withLock('a', (tx) => orm.raw(tx, 'do 1'));
  });

  it("releases the connection and the lock before Sequelize's `afterCommit` hook runs", async () => {
    const orm = await MYSQL_ORMS.Sequelize!(server.userUrl, 1);
    onTestFinished(async () => void (await orm.close()));
    const holdfast = await createHoldfast(orm.client, { locks });
    const hook = () =>
      holdfast.withLock('a', () => Promise.reject(new Error('no')), { waitTimeout: '1s' });
    const work = (tx: Foreign) => tx.afterCommit(hook);
    await expect(holdfast.withLock('a', work)).rejects.toThrow(/^no$/);
    await expect(locks.withLock('b', (grant) => holdfast.withFence(grant, work))).rejects.toThrow(
      /^no$/,
    );
  });

  it('commits a scheduled run exactly once, even if the server crashes during it', async () => {
    const holdfast = await createHoldfast(admin, { locks });
    onTestFinished(() => holdfast.close());
    let runs = 0;
    const schedule = holdfast.schedule('billing', '0 0 1 1 *', async (tx) => {
      await tx.query("insert into sales (customer) values ('ann')");
      if (++runs === 1) await crashServer();
    });
    await schedule.triggerAndWait({ extra: true });
    expect([runs, await customers()]).toEqual([2, ['ann']]);
  }, 60_000);
});
