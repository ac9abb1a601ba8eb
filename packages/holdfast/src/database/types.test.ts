/** The compiler checks these cases. */
import type Database from 'better-sqlite3';
import type { ClientSession, Db } from 'mongodb';
import type { Connection, Mongoose, mongo } from 'mongoose';
import type pg from 'pg';
import { expectTypeOf, test } from 'vitest';
import { followQueries } from '../follow/index.ts';
import type { DatabaseGuard } from './guard.ts';
import type { SessionOf } from './mongodb/index.ts';
import { guardMysql, type MysqlClient } from './mysql/index.ts';
import { guardPostgres } from './postgres/index.ts';
import type { SqliteGuard } from './sqlite/index.ts';

test('the work gets the session of its own client of MongoDB', () => {
  expectTypeOf<SessionOf<Db>>().toEqualTypeOf<ClientSession>();
  expectTypeOf<SessionOf<Mongoose>>().toEqualTypeOf<mongo.ClientSession>();
  expectTypeOf<SessionOf<Connection>>().toEqualTypeOf<mongo.ClientSession>();
});

test('joined work gets the type of the enclosing transaction', () => {
  const join = (db: DatabaseGuard<ClientSession>) =>
    db.withLock('a', (tx, { signal }) => db.withLock('b', (same) => same, { tx, signal }));
  expectTypeOf(join).returns.resolves.toEqualTypeOf<ClientSession>();
});

test('only a PostgreSQL guard with the option has a follow method', () => {
  const use = async (pool: pg.Pool, mysql: MysqlClient, isOn: boolean) => {
    // @ts-expect-error: the option is missing
    (await guardPostgres(pool)).follow;
    // @ts-expect-error: the option may be missing
    (await guardPostgres(pool, { follow: isOn ? followQueries() : undefined })).follow;
    // @ts-expect-error: the option takes the result of followQueries()
    await guardPostgres(pool, { follow: true });
    // @ts-expect-error: the option takes the result of followQueries()
    await guardPostgres(pool, { follow: followQueries });
    // @ts-expect-error: an option is misspelled
    await guardPostgres(pool, { follow: followQueries(), tll: '5s' });
    // @ts-expect-error: only PostgreSQL has the option
    await guardMysql(mysql, { follow: followQueries() });
    const db = await guardPostgres(pool, { follow: followQueries({ strict: true }) });
    db.job('a', (job) => db.follow(job, () => {}));
    return db.follow('a', () => db.withLock('b', (tx) => tx));
  };
  expectTypeOf(use).returns.resolves.toEqualTypeOf<pg.PoolClient>();
});

test('work on SQLite may return anything but a promise', () => {
  const use = (db: SqliteGuard<Database.Database>) => {
    // @ts-expect-error: the work is asynchronous
    void db.withLock('a', async () => {});
    // @ts-expect-error: the work may return a promise
    void db.enter('grant', (tx) => tx.open || Promise.resolve());
    // @ts-expect-error: the work is asynchronous
    void db.once('a', async () => 1);
    // @ts-expect-error: the work is asynchronous
    db.schedule('a', '* * * * *', async () => {});
    // @ts-expect-error: a call cannot join
    void db.withLock('a', (tx) => void db.withLock('b', () => {}, { tx }));
    void db.withLock('a', (tx) => tx.prepare('select 1').get());
    return db.withLock('a', (tx) => (tx.open ? tx.name : undefined));
  };
  expectTypeOf(use).returns.resolves.toEqualTypeOf<string | undefined>();
});

test('a job infers its input and result, and a result has only what JSON keeps', () => {
  const use = (
    db: DatabaseGuard<ClientSession>,
    rows: { at: Date; save(): void }[] & { count: number },
  ) => {
    const imports = db.job('import', async (job, { file }: { file: string }) =>
      job.finish((tx) => ({ file, rows, ended: tx.hasEnded })),
    );
    // @ts-expect-error: the input lacks the file
    void imports.start('a', {});
    db.job('nightly', (_, tick) => tick.scheduledAt.getTime(), { cron: '0 2 * * *' });
    return imports.run('a', { file: 'a.csv' });
  };
  expectTypeOf(use).returns.resolves.toEqualTypeOf<{
    file: string;
    rows: { at: string }[];
    ended: boolean;
  }>();
});

test('on SQLite, a start within a transaction is synchronous', () => {
  const use = (db: SqliteGuard<Database.Database>) =>
    db.once('a', (tx) => db.job('import').start('a', undefined, { tx }));
  expectTypeOf(use).returns.resolves.toEqualTypeOf<boolean>();
});

test('delays and ordering keys are accepted wherever a job is enqueued', () => {
  const use = (db: DatabaseGuard<ClientSession>, tx: ClientSession) => {
    const reminders = db.job('remind', (job, _: number) => job.orderingKey ?? job.snooze('1m'), {
      coalesce: true,
    });
    void reminders.start('a', 1, { tx, delay: '24h', orderingKey: 'ada' });
    void reminders.startMany(
      [
        ['a', 1, { runAt: new Date() }],
        ['b', 2],
      ],
      { tx },
    );
    expectTypeOf(reminders.cancel({ orderingKey: 'ada' })).resolves.toEqualTypeOf<number>();
    // @ts-expect-error: runAt takes a Date
    void reminders.start('a', 1, { runAt: '24h' });
    // @ts-expect-error: delay takes a duration
    void reminders.start('a', 1, { delay: new Date() });
    // @ts-expect-error: an ordering key is a string
    void reminders.run('a', 1, { orderingKey: 7 });
    // @ts-expect-error: each entry has its own options
    void reminders.startMany([['a', 1]], { delay: '24h' });
    // @ts-expect-error: cancel needs a key
    void reminders.cancel({});
    // @ts-expect-error: cancel can't join a transaction
    void reminders.cancel({ orderingKey: 'ada', tx });
    // @ts-expect-error: scheduled runs have no key to coalesce on
    db.job('nightly', () => {}, { cron: '0 2 * * *', coalesce: true });
    return reminders.run('a', 1, { delay: 500, wait: '1m' });
  };
  expectTypeOf(use).returns.resolves.toEqualTypeOf<string>();
});

test('on SQLite, a delayed start within a transaction is synchronous too', () => {
  const use = (db: SqliteGuard<Database.Database>, tx: Database.Database) =>
    db.job('remind').start('a', undefined, { tx, delay: '24h', orderingKey: 'ada' });
  expectTypeOf(use).returns.toEqualTypeOf<boolean>();
});
