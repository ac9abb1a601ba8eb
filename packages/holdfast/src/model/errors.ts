/**
 * Defines `HoldfastError`, the one error class that callers see, and its fixed set of codes.
 *
 * Every error has an outcome. `rejected` means that nothing changed. `unknown` means that the
 * operation may have been applied, so the caller has to check before retrying, as our own
 * primitives do. A broken internal invariant throws a plain `Error` instead.
 */
import { isInstance, readProperty, readText, toText } from '../base/thrown.ts';

/**
 * What each code means and what to do about it. The table in `docs/reference/errors.md` is
 * generated from this.
 */
export const ERROR_CODES = {
  'invalid-argument':
    "An argument or option is invalid. Retrying won't help, so fix the value that the message names.",
  'request-too-large':
    'The request exceeds a size limit. Send less data, or split it into several requests.',
  'no-space':
    'The store is full. Delete keys to free up space. On etcd, you also need to compact the history and disarm the alarm.',
  unauthenticated:
    'Your credentials are missing, wrong, or expired. Check the username, password, or certificate.',
  'permission-denied':
    "You don't have permission for this operation. Check the privileges of the user you connect as.",
  'resource-exhausted':
    'The request would exceed a limit or quota. Reduce your usage, or raise the limit if it can be configured.',
  unavailable:
    "The lock backend or resource is unreachable or can't respond right now. Check `error.outcome`, and retry later if that's safe.",
  'deadline-exceeded':
    'The operation timed out. It may still have taken effect, so check `error.outcome` before retrying.',
  cancelled: 'Your abort signal fired, or an operator cancelled the job or abandoned the effect.',
  closed:
    "The client, backend, or stream was already closed. If you weren't shutting down, look for a missing `await`.",
  unsupported:
    'Your backend, resource, or file system lacks a required feature, or a newer version of Holdfast wrote the data. See the message for what to change or upgrade.',
  corrupt:
    "Stored data is damaged or incomplete. Holdfast hasn't deleted or repaired anything, and you may need to restore a backup.",
  'store-in-use':
    'Another process has this store open. Stop that process, or use a different directory.',
  'not-found':
    "The store, file, job, or effect doesn't exist. Check the path, or the ID and namespace.",
  'storage-failed':
    'A disk write or sync failed, so the store stopped. Check the disk for errors and free space.',
  'epoch-regressed':
    'The lock backend was restored from older data, or a different backend is running at its address. After a restore, run `holdfast store advance`.',
  'not-acquired':
    "The lock, permit, or leadership didn't become available in time. Retry later or raise `waitTimeout`. `locks.stock` also throws this when too few units are free.",
  'session-lost':
    "The client's session with the lock backend expired or was ended, so all its locks are gone. The next call opens a new session.",
  'lock-lost':
    'You no longer hold the lock, and another process may have it. Stop working, and acquire the lock again before you continue.',
  deadlock:
    'The call seems to be waiting for something that its own caller holds, directly or through other calls. Pass the existing lock or transaction to the inner code, or take all the locks in one call.',
  'job-failed':
    'The job failed. Look up its error with `holdfast.jobs.get`, fix the cause, and retry the job.',
  'attempt-ended':
    'This attempt at the job is over, because it finished, snoozed, or was replaced by a newer attempt. Let the error propagate out of the handler.',
  'in-doubt':
    'An external call (an effect) may or may not have happened. Check with the service that you called, then record what you found with `holdfast.effects.resolve`.',
  'idempotency-conflict':
    'A job ID, effect ID, or idempotency key was already used with a different payload. Send the original payload or use a new ID.',
  conflict:
    "The request conflicts with the current state or with another writer's change. See the message for details, and read the latest state before retrying.",
  'already-exists': 'The name is already in use. Choose a different one.',
  'stale-token':
    'The resource rejected your fencing token because it has already seen a token from a newer lock holder. Acquire the lock again before retrying.',
  'token-too-old':
    'The fencing token is so old that the guard has pruned the data it needs to check it. Acquire the lock again to get a new token.',
  'invalid-token':
    "The value isn't a valid fencing token or grant. Pass the grant that `acquire` or `withLock` gave you.",
  'wrong-lock':
    "The lock you hold isn't the one that protects this resource. Check the lock's name and namespace.",
  'backend-mismatch':
    "The fencing token comes from a different lock backend than the tokens this resource has seen, so they can't be compared. Make sure that all processes use the same backend.",
  'invalid-proof':
    "A signature, certificate, or log proof failed verification. Don't trust the data, and check that you've configured the right public keys.",
  internal:
    'Something unexpected went wrong, probably because of a bug in Holdfast. Please report it.',
} as const;

/** The etcd package adds its private codes here. It translates them before they reach a client. */
// biome-ignore lint/suspicious/noEmptyInterface: only an interface can be extended by another package.
export interface PrivateErrorCodes {}

/** Identifies what went wrong. Minor releases may add new codes. */
export type ErrorCode = keyof typeof ERROR_CODES | keyof PrivateErrorCodes;
export type Outcome = 'rejected' | 'unknown';

export interface ErrorDetails {
  /**
   * For `stale-token`, the fencing token that was rejected. `mark` is the highest token that the
   * resource has seen.
   */
  readonly token?: number;
  readonly mark?: number;
  /**
   * When a cache purge fails with `unavailable`, the URLs of the caches that didn't confirm it.
   * @beta
   */
  readonly caches?: readonly string[];
  /** Why the lock is no longer held, or why the session was lost. */
  readonly reason?: LossReason;
  /** For `deadlock`, the names in the cycle, in order. */
  readonly cycle?: readonly string[];
  /**
   * For `not-acquired`, the lock's current holder, with the time it got the lock in `sinceMs` (Unix
   * milliseconds). For `stale-token`, the newer holder whose token the resource has seen.
   */
  readonly holder?: string | undefined;
  readonly sinceMs?: number | undefined;
  /** For `store-in-use`, the process that has the store open. */
  readonly owner?: string;
}

export type LossReason =
  | 'revoked'
  /** The lock was taken away while its session was still alive, for example by `forceRelease`. */
  | 'broken'
  | 'unreachable'
  /** The process was paused, or its event loop was blocked, past the lock's deadline. */
  | 'suspended'
  | 'unhealthy'
  /** The enclosing lock, which you passed as `within`, was lost or released. */
  | 'outer-ended'
  | 'released'
  | 'closed';

export interface HoldfastErrorOptions extends ErrorDetails {
  readonly outcome?: Outcome;
  readonly cause?: unknown;
}

export class HoldfastError extends Error {
  override readonly name = 'HoldfastError';
  readonly code: ErrorCode;
  readonly outcome: Outcome;
  readonly details: ErrorDetails;

  constructor(code: ErrorCode, message: string, options: HoldfastErrorOptions = {}) {
    const { outcome, cause, ...details } = options;
    super(message, cause === undefined ? undefined : { cause });
    this.code = code;
    this.outcome = outcome ?? 'rejected';
    this.details = details;
  }

  /** Returns the error as plain data for logs. Without this, `JSON.stringify` would drop the message. */
  toJSON(): Record<string, unknown> {
    const { name, code, outcome, message, cause } = this;
    const why = isError(cause) && !isHoldfastError(cause) ? errorMessage(cause) : cause;
    return { name, code, outcome, message, ...this.details, cause: why };
  }

  /**
   * Checks whether `error` is a `HoldfastError` with one of these codes, or with any code if you pass none. Unlike `instanceof`,
   * it also recognizes errors from another copy of the package.
   *
   * @example if (HoldfastError.is(error, 'stale-token', 'lock-lost')) return stepDown();
   */
  static is(error: unknown, ...codes: readonly ErrorCode[]): error is HoldfastError {
    return isHoldfastError(error) && (codes.length === 0 || codes.includes(error.code));
  }

  /**
   * Converts any thrown value to a `HoldfastError` with the given outcome. Aborts become
   * `cancelled`, and everything else becomes `internal`. An existing `HoldfastError` is returned
   * unchanged.
   * @internal
   */
  static from(error: unknown, outcome: Outcome = 'unknown'): HoldfastError {
    return isHoldfastError(error) ? error : fromForeign(error, outcome);
  }
}

// Keep these functions outside the class. Bundlers rename a class whose body uses its own name, and stack traces
// would then show `_HoldfastError`.

function isHoldfastError(error: unknown): error is HoldfastError {
  if (!isInstance(error, Error) || readProperty(error, 'name') !== 'HoldfastError') return false;
  return (
    typeof readProperty(error, 'code') === 'string' &&
    typeof readProperty(error, 'message') === 'string'
  );
}

/** Returns the message of any thrown value. Never throws. */
export function errorMessage(error: unknown): string {
  return toText(isError(error) ? (readProperty(error, 'message') ?? error) : error);
}

/** `instanceof` isn't enough, because in Jest, errors thrown by Node.js come from another realm. */
function isError(value: unknown): value is Error {
  try {
    return (
      value instanceof Error || /Error|DOMException/.test(Object.prototype.toString.call(value))
    );
  } catch {
    return false;
  }
}

function fromForeign(error: unknown, outcome: Outcome): HoldfastError {
  const aborted = isError(error) && readText(error, 'name') === 'AbortError';
  const message = errorMessage(error);
  return new HoldfastError(aborted ? 'cancelled' : 'internal', message, { outcome, cause: error });
}

/**
 * Returns the error to throw for an aborted signal, with the given outcome. If the signal's reason
 * is a `HoldfastError`, its code is kept. Otherwise the code is `deadline-exceeded` for a timeout,
 * and `cancelled` for anything else.
 * @beta
 */
export function abortError(signal: AbortSignal, outcome: Outcome): HoldfastError {
  const { reason } = signal;
  if (HoldfastError.is(reason)) return withOutcome(reason, outcome);
  const timeout = isError(reason) && readText(reason, 'name') === 'TimeoutError';
  return new HoldfastError(
    timeout ? 'deadline-exceeded' : 'cancelled',
    timeout ? 'The operation timed out.' : 'The operation was aborted by the caller.',
    { outcome, cause: reason },
  );
}

/**
 * Returns the error with the given outcome, copying it if necessary. Anything that isn't a
 * `HoldfastError` is returned unchanged.
 * @beta
 */
export function withOutcome<T>(error: T, outcome: Outcome): T | HoldfastError {
  if (!HoldfastError.is(error) || error.outcome === outcome) return error;
  const { code, message, details, cause } = error;
  return new HoldfastError(code, message, { ...details, outcome, cause });
}

/** Creates an `invalid-argument` error. @beta */
export function invalidArgument(message: string): HoldfastError {
  return new HoldfastError('invalid-argument', message);
}

/** Creates the `closed` error that a backend throws when it's used after `close`. @beta */
export function backendClosed(): HoldfastError {
  return new HoldfastError('closed', 'The lock backend has been closed.');
}

/**
 * Like `errorMessage`, but never returns an empty string. When Node.js can't connect to a host with
 * several addresses, its error has a code but no message.
 */
export function describeCause(error: unknown): string {
  return errorMessage(error) || (readText(error, 'code') ?? 'no reason was given');
}
