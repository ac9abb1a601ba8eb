/**
 * Implements the notes store on SQLite, using only the API that better-sqlite3 and node:sqlite
 * share.
 */
import { join } from 'node:path';
import Database from 'better-sqlite3';
import { createHoldfast } from '../../../packages/holdfast/src/database/sqlite/index.ts';
import type { Holdfast } from '../../../packages/holdfast/src/index.ts';
import { byName, type Notes, type Store } from './notes.ts';

const WRITE = 'insert into notes values (?, ?) on conflict do update set value = excluded.value';

export type SqliteClient = 'better-sqlite3' | 'node:sqlite';

/** Returns a function that opens a connection. */
export async function loadSqlite(
  client: SqliteClient,
): Promise<(path: string, options?: object) => Database.Database> {
  const isBuiltIn = client === 'node:sqlite';
  const Class: typeof Database = isBuiltIn ? (await import(client)).DatabaseSync : Database;
  return (path, options) => new Class(path, { ...options });
}

export function sqliteNotes(open: () => Database.Database): Notes<Database.Database> {
  const own = open();
  own.exec(
    'pragma journal_mode = wal; create table if not exists notes (name text primary key, value text)',
  );
  let last: Promise<unknown> = Promise.resolve();
  const transact: Notes<Database.Database>['transaction'] = async (callback) => {
    own.exec('begin');
    try {
      const result = await callback(own);
      own.exec('commit');
      return result;
    } catch (error) {
      own.exec('rollback');
      throw error;
    }
  };
  return {
    // The cast is needed because code that's shared by all databases can't prove to the compiler
    // that its callbacks are synchronous.
    guard: async (options) => (await createHoldfast(open, options)) as Holdfast<Database.Database>,
    transaction(callback) {
      const result = last.then(() => transact(callback));
      last = result.catch(() => {});
      return result;
    },
    read: (tx, name) => byName(tx.prepare('select * from notes where name = ?').all(name))[name],
    write: (tx, name, value) => tx.prepare(WRITE).run(name, value),
    readAll: async () => byName(own.prepare('select * from notes').all()),
    close: async () => own.close(),
  };
}

export const store: Store = {
  async start({ scratch }) {
    const path = join(scratch, 'notes.db');
    await (await store.open(path)).close();
    return { address: path };
  },
  async open(path, onStatement) {
    const connect = await loadSqlite('better-sqlite3');
    return sqliteNotes(() => connect(path, { verbose: onStatement }));
  },
};
