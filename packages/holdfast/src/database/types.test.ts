/** The compiler checks these cases. */
import type Database from 'better-sqlite3';
import type { ClientSession, Db } from 'mongodb';
import type { Connection, Mongoose, mongo } from 'mongoose';
import { expectTypeOf, test } from 'vitest';
import type { DatabaseGuard } from './guard.ts';
import type { SessionOf } from './mongodb/index.ts';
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
