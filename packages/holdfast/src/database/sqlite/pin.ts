/** The statements that pin a SQLite database to its default lock directory (ADR 257). */
import { ADVANCE_MAX } from '../../model/new-epoch.ts';
import type { Token } from '../../model/token.ts';
import { BACKEND_ID, FLOOR } from '../adapter/marks.ts';
import type { SqliteConnection } from './connection.ts';
import { readText, saveText, TABLE } from './marks-table.ts';

const DEFAULT_LOCKS = 'default-locks';
/** A damaged mark only affects its own lock, so it must not keep the others from recovering. */
const IS_MARK = 'length(key) = 64 and json_valid(mark)';

export interface StoredPin {
  readonly backendId: string | undefined;
  /**
   * `in-use` if the pinned ID came from the default directory, and `left` if the locks have since
   * been copied to another backend, which kept the ID.
   */
  readonly defaultLocks: 'in-use' | 'left' | undefined;
}

export function readPin(connection: SqliteConnection): StoredPin {
  // Use one statement, so that another process can't commit between the two reads.
  const sql = `select key, mark from ${TABLE} where key in (?, ?)`;
  const rows = Object.fromEntries(connection.query(sql, BACKEND_ID, DEFAULT_LOCKS));
  return { backendId: rows[BACKEND_ID], defaultLocks: rows[DEFAULT_LOCKS] };
}

/**
 * Returns the highest token among the marks and the floor. It ignores tokens that are too high for
 * any backend to have issued.
 */
export function findHighestToken(connection: SqliteConnection): Token {
  const sql = `select coalesce(max(token), 0) from (
    select max(mark ->> 'token', coalesce(mark ->> 'readers', 0)) as token from ${TABLE} where ${IS_MARK}
    union all select cast(mark as integer) from ${TABLE} where key = ?
  ) where token <= ?`;
  return Number(connection.query(sql, FLOOR, ADVANCE_MAX)[0]![0]);
}

/** Call this inside a transaction. The marks move to the new ID, and keep their tokens. */
export function pinDefault(connection: SqliteConnection, backendId: string): void {
  const old = readText(connection, BACKEND_ID);
  if (old !== undefined && old !== backendId) {
    const sql = `update ${TABLE} set mark = json_set(mark, '$.backendId', ?) where ${IS_MARK} and mark ->> 'backendId' = ?`;
    connection.run(sql, backendId, old);
  }
  saveText(connection, BACKEND_ID, backendId);
  saveText(connection, DEFAULT_LOCKS, 'in-use');
}

/** Call this inside a transaction. It does nothing unless the ID came from the default directory. */
export function leaveDefault(connection: SqliteConnection, backendId: string): void {
  const pin = readPin(connection);
  if (pin.backendId === backendId && pin.defaultLocks === 'in-use')
    saveText(connection, DEFAULT_LOCKS, 'left');
}
