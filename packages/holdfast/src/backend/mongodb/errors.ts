/** Recognizes MongoDB's error codes, for the lock backend and the guard. */
import { readProperty, readText } from '../../base/thrown.ts';
import { errorMessage, HoldfastError } from '../../model/errors.ts';

export const CODES = {
  unauthorized: 13,
  authenticationFailed: 18,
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

export function hasCode(error: unknown, ...codes: number[]): boolean {
  const isFromDriver = typeof readProperty(error, 'hasErrorLabel') === 'function';
  return isFromDriver && codes.includes(Number(readText(error, 'code')));
}

/** Converts an error from an operation outside a transaction. */
export function storeError(cause: unknown): HoldfastError {
  const text = `MongoDB: ${errorMessage(cause)}`;
  if (hasCode(cause, CODES.unauthorized))
    return new HoldfastError('permission-denied', text, { cause });
  if (hasCode(cause, CODES.authenticationFailed))
    return new HoldfastError('unauthenticated', text, { cause });
  if (hasCode(cause, CODES.duplicateKey)) return new HoldfastError('conflict', text, { cause });
  const isLate =
    hasCode(cause, CODES.maxTimeExpired) || Object(cause).name === 'MongoOperationTimeoutError';
  return new HoldfastError(isLate ? 'deadline-exceeded' : 'unavailable', text, { cause });
}
