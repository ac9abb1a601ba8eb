/** Maps the errors of MongoDB to those of the guard. */
import { readProperty, readText } from '../../base/thrown.ts';
import { errorMessage, HoldfastError } from '../../model/errors.ts';

export const CODES = {
  unauthorized: 13,
  lockTimeout: 24,
  namespaceNotFound: 26,
  namespaceExists: 48,
  maxTimeExpired: 50,
  writeConflict: 112,
  snapshotUnavailable: 246,
  lifetimeExceeded: 290,
  duplicateKey: 11_000,
  interrupted: 11_601,
} as const;

const NETWORK_ERRORS = [
  'MongoNetworkError',
  'MongoNetworkTimeoutError',
  'MongoPoolClearedError',
  'PoolClearedOnNetworkError',
  'MongoServerSelectionError',
];

/** Conflicts over a collection have the same codes as conflicts over a document, so only the message tells them apart. */
const CATALOG_CONFLICT = /namespace .* is already in use|catalog changes/i;

export function hasCode(error: unknown, ...codes: number[]): boolean {
  const isFromDriver = typeof readProperty(error, 'hasErrorLabel') === 'function';
  return isFromDriver && codes.includes(Number(readText(error, 'code')));
}

export function isConflict(error: unknown): boolean {
  return hasCode(error, CODES.lockTimeout, CODES.writeConflict, CODES.snapshotUnavailable);
}

/** The primary has applied the write, and its time limit has ended while it waited for a majority. */
export function isUnconfirmed(error: unknown): boolean {
  const { writeConcernError, result } = Object(error);
  return Boolean(writeConcernError ?? result?.getWriteConcernError?.());
}

/** After an error with this label, even of the commit, the transaction has certainly not committed. */
export function isTransient(error: unknown): boolean {
  try {
    return Object(error).hasErrorLabel?.('TransientTransactionError') === true;
  } catch {
    // The error may come from the user's callback, where `hasErrorLabel` could be anything.
    return false;
  }
}

/**
 * For errors before the commit. An operation fails without a label if it runs while its transaction is ended, or if the
 * network fails while it waits for a connection.
 */
export function isRollback(error: unknown): boolean {
  const isInterrupted = hasCode(error, CODES.lifetimeExceeded, CODES.interrupted);
  return (
    isTransient(error) || isInterrupted || NETWORK_ERRORS.includes(readText(error, 'name') ?? '')
  );
}

/** Before any work of the user, every rollback counts as a conflict, so that the guard repeats its statements. */
export function rollbackError(cause: unknown, hasRunCallback: boolean): HoldfastError {
  if (isConflict(cause)) {
    const reason = CATALOG_CONFLICT.test(errorMessage(cause))
      ? 'a collection was created or changed while it ran. Create your collections and indexes at startup'
      : 'another writer changed the same document or took a joined lock. If you need several locks, take them all at once with withLock([a, b], callback)';
    const text = `MongoDB rolled back the transaction because ${reason}. Reload your documents before you try again, because Mongoose may treat the rolled-back changes as already saved`;
    return new HoldfastError('conflict', text, { cause });
  }
  const text = `MongoDB has rolled back, as it does for a newer holder, and after a failed operation, a lost connection, idleTimeout, or transactionLifetimeLimitSeconds: ${errorMessage(cause)}`;
  return new HoldfastError(hasRunCallback ? 'unavailable' : 'conflict', text, { cause });
}

/** Converts the error of an operation outside a transaction. */
export function storeError(cause: unknown): HoldfastError {
  const text = `MongoDB: ${errorMessage(cause)}`;
  if (hasCode(cause, CODES.unauthorized))
    return new HoldfastError('permission-denied', text, { cause });
  if (hasCode(cause, CODES.duplicateKey)) return new HoldfastError('conflict', text, { cause });
  const isLate =
    hasCode(cause, CODES.maxTimeExpired) || Object(cause).name === 'MongoOperationTimeoutError';
  return new HoldfastError(isLate ? 'deadline-exceeded' : 'unavailable', text, { cause });
}

export function versionError(library: string, problem: string): HoldfastError {
  const text = `createHoldfast: this version of ${library} ${problem}. Use mongodb 6 or 7, or Mongoose 8 or 9`;
  return new HoldfastError('unsupported', text);
}

export function failOpening(cause: unknown): never {
  if (HoldfastError.is(cause)) throw cause;
  if (!hasCode(cause, CODES.unauthorized))
    throw new HoldfastError('unavailable', `createHoldfast: ${errorMessage(cause)}`, { cause });
  const text = 'createHoldfast needs the role readWrite, for its collections holdfast_*';
  throw new HoldfastError('permission-denied', text, { cause });
}
