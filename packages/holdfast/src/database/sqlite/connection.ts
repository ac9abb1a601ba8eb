/** The driver for better-sqlite3 and node:sqlite, which differ only in a few names. */

import { realpathSync } from 'node:fs';
import { readText } from '../../base/thrown.ts';

/**
 * A `Database` from better-sqlite3, or a `DatabaseSync` from node:sqlite.
 */
export type SqliteDatabase = {
  prepare(sql: string): { all(...values: never[]): unknown[] };
  exec(sql: string): unknown;
  close(): unknown;
} & (
  | { readonly inTransaction: boolean; readonly memory: boolean; readonly name: string }
  | { readonly isTransaction: boolean; location(): string | null }
);

interface Statement {
  all(...values: unknown[]): object[];
  run(...values: unknown[]): { readonly changes: number | bigint };
}

const SQLITE_BUSY = 5;
const SQLITE_READONLY = 8;
const SQLITE_CONSTRAINT_UNIQUE = 2_067;

export function isDatabase(given: unknown): given is SqliteDatabase {
  const database = Object(given);
  return (
    typeof database.prepare === 'function' &&
    ('inTransaction' in database || 'isTransaction' in database)
  );
}

export function isBusy(error: unknown): boolean {
  const [code, errcode] = [readText(error, 'code'), Number(readText(error, 'errcode'))];
  return code?.startsWith('SQLITE_BUSY') || (errcode & 0xff) === SQLITE_BUSY;
}

export function isReadOnly(error: unknown): boolean {
  const [code, errcode] = [readText(error, 'code'), Number(readText(error, 'errcode'))];
  return code?.startsWith('SQLITE_READONLY') || (errcode & 0xff) === SQLITE_READONLY;
}

export function isDuplicate(error: unknown): boolean {
  const [code, errcode] = [readText(error, 'code'), Number(readText(error, 'errcode'))];
  return code === 'SQLITE_CONSTRAINT_UNIQUE' || errcode === SQLITE_CONSTRAINT_UNIQUE;
}

export class SqliteConnection {
  readonly database: SqliteDatabase;
  readonly #statements = new Map<string, Statement>();

  constructor(database: SqliteDatabase) {
    this.database = database;
  }

  get isInTransaction(): boolean {
    const { database } = this;
    return 'inTransaction' in database ? database.inTransaction : database.isTransaction;
  }

  /** Returns the database file's real path, or undefined for an in-memory or temporary database. */
  findFile(): string | undefined {
    // Ask SQLite, because better-sqlite3's `name` may be relative to an earlier working directory.
    const path = this.query('pragma database_list')[0]?.[2];
    return path ? realpathSync(path) : undefined;
  }

  /** Returns each row as an array, because column names depend on the connection's settings. */
  query(sql: string, ...values: unknown[]): string[][] {
    return this.#prepare(sql, values)
      .all(...values)
      .map(Object.values);
  }

  /** Returns the number of changed rows. */
  run(sql: string, ...values: unknown[]): number {
    return Number(this.#prepare(sql, values).run(...values).changes);
  }

  /** Closes the connection. Unlike node:sqlite's `close`, it's safe to call twice. */
  close(): void {
    if (Object(this.database).isOpen !== false) this.database.close();
  }

  /**
   * Only caches statements that have parameters. The others have their values inlined, so they
   * rarely repeat.
   */
  #prepare(sql: string, values: readonly unknown[]): Statement {
    const statement = this.#statements.get(sql) ?? (this.database.prepare(sql) as Statement);
    if (values.length > 0) this.#statements.set(sql, statement);
    return statement;
  }
}
