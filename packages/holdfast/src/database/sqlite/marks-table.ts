/** The key-value table that holds the high-water marks and the pinned backend ID. */
import { HoldfastError } from '../../model/errors.ts';
import type { SqliteConnection } from './connection.ts';

/** The `main.` prefix keeps a temporary table with the same name from hiding this one. */
export const TABLE = 'main.holdfast_marks';
export const CREATE_TABLE: string = `create table if not exists ${TABLE} (key text primary key, mark text not null) without rowid`;

export function readText(connection: SqliteConnection, key: string): string | undefined {
  return connection.query(`select mark from ${TABLE} where key = ?`, key)[0]?.[0];
}

export function saveText(connection: SqliteConnection, key: string, text: string): void {
  const sql = `insert into ${TABLE} values (?, ?) on conflict (key) do update set mark = excluded.mark`;
  if (connection.run(sql, key, text) === 1) return;
  throw new HoldfastError(
    'corrupt',
    "SQLite didn't save a row in holdfast_marks. Remove any triggers on that table.",
  );
}
