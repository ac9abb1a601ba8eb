/**
 * Error codes for the etcd conditions that the backend has to tell apart. Library users never see
 * them, because the backend translates each one into a public error code.
 */
import { HoldfastError } from 'holdfast';
import type { PrivateErrorCodes } from 'holdfast/internal';

const PUBLIC_CODES = {
  compacted: 'unavailable',
  'future-revision': 'unavailable',
  'lease-not-found': 'session-lost',
} as const;

declare module 'holdfast/internal' {
  interface PrivateErrorCodes extends Record<keyof typeof PUBLIC_CODES, unknown> {}
}

/** Gives an error with one of those codes its public code. Returns any other value unchanged. */
export function toLibraryError(error: unknown): unknown {
  if (!HoldfastError.is(error) || !Object.hasOwn(PUBLIC_CODES, error.code)) return error;
  const { code, message, outcome } = error;
  return new HoldfastError(PUBLIC_CODES[code as keyof PrivateErrorCodes], message, {
    outcome,
    cause: error,
  });
}

/** The error for a transaction or watch whose revisions come from an earlier epoch. */
export function epochChanged(): HoldfastError {
  return new HoldfastError(
    'compacted',
    'etcd started a new epoch, for example after a restore, so its revisions may have been reused. Read the keys again.',
  );
}
