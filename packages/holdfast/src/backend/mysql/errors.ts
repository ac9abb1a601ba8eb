/**
 * Converts MySQL and MariaDB errors to `HoldfastError`, no matter how the client has wrapped them.
 */
import { listCauses, readProperty, readText } from '../../base/thrown.ts';
import { type ErrorCode, errorMessage, HoldfastError } from '../../model/errors.ts';
import type { Query } from './sql.ts';

const CODES: Readonly<Record<number, ErrorCode>> = {
  1044: 'permission-denied',
  1045: 'unauthenticated',
  // No database is selected, or the database doesn't exist.
  1046: 'invalid-argument',
  1049: 'invalid-argument',
  // A duplicate in a unique index.
  1062: 'conflict',
  1142: 'permission-denied',
  // Timed out waiting for a row lock.
  1205: 'deadline-exceeded',
  // A deadlock.
  1213: 'conflict',
  // A deadlock between named locks.
  3058: 'conflict',
};

export function findErrorNumber(error: unknown): number {
  for (const at of listCauses(error)) {
    const number = Number(
      readText(at, 'errno') ??
        readText(at, 'originalCode') ??
        readText(readProperty(at, 'meta'), 'code'),
    );
    if (number) return number;
  }
  return 0;
}

/**
 * Checks whether a no-wait statement hit a locked row. MariaDB and MySQL use different error
 * numbers for that.
 */
export function isRowBusy(error: unknown): boolean {
  return [1205, 3572].includes(findErrorNumber(error));
}

export function withDatabaseErrors(query: Query): Query {
  return (text) => query(text).catch((error) => Promise.reject(databaseError(error)));
}

/** Converts an error from a transaction that hasn't committed. */
export function databaseError(cause: unknown, context = 'MySQL'): HoldfastError {
  if (HoldfastError.is(cause)) return cause;
  return new HoldfastError(
    CODES[findErrorNumber(cause)] ?? 'unavailable',
    `${context}: ${errorMessage(cause)}`,
    { cause },
  );
}
