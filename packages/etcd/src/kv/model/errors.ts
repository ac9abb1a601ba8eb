/**
 * Error codes from etcd's data model, which the server needs so that it can respond the way etcd
 * does. Library users never see them, because the backend translates each one into a public error
 * code.
 */
import { HoldfastError } from 'holdfast';
import type { PrivateErrorCodes } from 'holdfast/internal';

/** Each code, with the code of the library that stands for it. */
export const KV_ERROR_CODES = {
  'key-empty': 'invalid-argument',
  'key-too-large': 'request-too-large',
  'value-provided': 'invalid-argument',
  'lease-provided': 'invalid-argument',
  'key-not-found': 'not-found',
  'too-many-operations': 'request-too-large',
  'duplicate-key': 'invalid-argument',
  compacted: 'unavailable',
  'future-revision': 'unavailable',
  'lease-not-found': 'session-lost',
  'lease-exists': 'conflict',
  'lease-ttl-too-large': 'invalid-argument',
  'not-leader': 'lock-lost',
  'no-leader': 'not-found',
} as const;

declare module 'holdfast/internal' {
  interface PrivateErrorCodes extends Record<keyof typeof KV_ERROR_CODES, unknown> {}
}

declare module 'holdfast' {
  interface ErrorDetails {
    /** With `compacted`: the oldest revision from which a watch can start again. */
    readonly compactRevision?: number;
  }
}

/** Converts a kv error to the library's public error code. Returns any other value unchanged. */
export function toLibraryError(error: unknown): unknown {
  if (!HoldfastError.is(error) || !Object.hasOwn(KV_ERROR_CODES, error.code)) return error;
  const { code, message, outcome } = error;
  return new HoldfastError(KV_ERROR_CODES[code as keyof PrivateErrorCodes], message, {
    outcome,
    cause: error,
  });
}
