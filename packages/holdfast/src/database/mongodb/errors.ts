/** Converts MongoDB errors to `HoldfastError`. */
import { CODES, hasCode } from '../../backend/mongodb/errors.ts';
import { readText } from '../../base/thrown.ts';
import { errorMessage, HoldfastError } from '../../model/errors.ts';

const NETWORK_ERRORS = [
  'MongoNetworkError',
  'MongoNetworkTimeoutError',
  'MongoPoolClearedError',
  'PoolClearedOnNetworkError',
  'MongoServerSelectionError',
];

/**
 * Matches the message of a conflict that was caused by creating or changing a collection. The error
 * code doesn't help, because it's the same as for a conflict over a document.
 */
const CATALOG_CONFLICT = /namespace .* is already in use|catalog changes/i;

export function isConflict(error: unknown): boolean {
  return hasCode(error, CODES.lockTimeout, CODES.writeConflict, CODES.snapshotUnavailable);
}

/** True if the primary applied the write, but timed out waiting for a majority to confirm it. */
export function isUnconfirmed(error: unknown): boolean {
  const { writeConcernError, result } = Object(error);
  return Boolean(writeConcernError ?? result?.getWriteConcernError?.());
}

/**
 * Checks for the label that guarantees that the transaction didn't commit, even if the error came
 * from the commit itself.
 */
export function isTransient(error: unknown): boolean {
  try {
    return Object(error).hasErrorLabel?.('TransientTransactionError') === true;
  } catch {
    // The user's callback can throw any object, including one whose `hasErrorLabel` throws.
    return false;
  }
}

/**
 * Checks whether an error before the commit means that the transaction rolled back. Not all such
 * errors are labeled as transient: there's no label if the transaction is aborted mid-operation, or
 * if the network fails while we're waiting for a connection.
 */
export function isRollback(error: unknown): boolean {
  const isInterrupted = hasCode(error, CODES.lifetimeExceeded, CODES.interrupted);
  return (
    isTransient(error) || isInterrupted || NETWORK_ERRORS.includes(readText(error, 'name') ?? '')
  );
}

/**
 * Builds the error for a rollback. Until the user's callback starts, every rollback counts as a
 * conflict, so that the guard retries.
 */
export function rollbackError(cause: unknown, hasRunCallback: boolean): HoldfastError {
  if (isConflict(cause)) {
    const reason = CATALOG_CONFLICT.test(errorMessage(cause))
      ? 'a collection was created or changed while it ran. Create your collections and indexes at startup'
      : 'another writer changed the same document or took a joined lock. If you need several locks, take them all at once with withLock([a, b], callback)';
    const text = `MongoDB rolled back the transaction because ${reason}. Reload your documents before you try again, because Mongoose may treat the rolled-back changes as already saved.`;
    return new HoldfastError('conflict', text, { cause });
  }
  const text = `MongoDB rolled back the transaction. This happens when a newer lock holder takes over, an operation fails, the connection is lost, or idleTimeout or transactionLifetimeLimitSeconds expires. Cause: ${errorMessage(cause)}`;
  return new HoldfastError(hasRunCallback ? 'unavailable' : 'conflict', text, { cause });
}

export function versionError(library: string, problem: string): HoldfastError {
  const text = `Holdfast can't work with this version of ${library} because it ${problem}. Use mongodb 6 or 7, or Mongoose 8 or 9.`;
  return new HoldfastError('unsupported', text);
}

export function failOpening(cause: unknown): never {
  if (HoldfastError.is(cause)) throw cause;
  if (!hasCode(cause, CODES.unauthorized))
    throw new HoldfastError(
      'unavailable',
      `Couldn't set up Holdfast on MongoDB: ${errorMessage(cause)}`,
      { cause },
    );
  const text = 'createHoldfast needs the readWrite role to use its holdfast_* collections.';
  throw new HoldfastError('permission-denied', text, { cause });
}
