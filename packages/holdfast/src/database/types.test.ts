/** The compiler checks these cases. */
import type Database from 'better-sqlite3';
import type { ClientSession, Db } from 'mongodb';
import type { Connection, Mongoose, mongo } from 'mongoose';
import { expectTypeOf, test } from 'vitest';
import type { SessionOf } from './mongodb/index.ts';
import type { guardSqlite } from './sqlite/index.ts';

test('the work gets the session of its own client of MongoDB', () => {
  expectTypeOf<SessionOf<Db>>().toEqualTypeOf<ClientSession>();
  expectTypeOf<SessionOf<Mongoose>>().toEqualTypeOf<mongo.ClientSession>();
  expectTypeOf<SessionOf<Connection>>().toEqualTypeOf<mongo.ClientSession>();
});

test('joined work gets the type of the enclosing transaction', () => {
  const join = (db: Awaited<ReturnType<typeof guardSqlite<Database.Database>>>) =>
    db.withLock('a', (tx, { signal }) => db.withLock('b', (same) => same, { tx, signal }));
  expectTypeOf(join).returns.resolves.toEqualTypeOf<Database.Database>();
});
