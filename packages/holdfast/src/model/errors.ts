/**
 * The errors that callers can get: one class with a closed set of codes.
 *
 * Each error has an outcome. `rejected`: nothing changed. `unknown`: the operation may have been applied, so
 * check before repeating it (the primitives do). A broken invariant throws a plain `Error` instead.
 */
import { isInstance, readProperty, readText, toText } from '../base/thrown.ts';

/** The meaning of each code. The table in `docs/reference/errors.md` is generated from this. */
export const ERROR_CODES = {
  'invalid-argument': 'The request itself is wrong; it will fail again unless you change it.',
  'request-too-large': 'The request is larger than the limit.',
  'no-space': 'The store is full. Delete keys. On etcd, also compact and disarm the alarm.',
  unauthenticated: 'The credentials are missing, wrong or outdated.',
  'permission-denied': 'The caller may not do this.',
  'resource-exhausted': 'A limit or quota does not allow this request.',
  unavailable: 'The backend cannot be reached or cannot answer now.',
  'deadline-exceeded': 'No answer came in time.',
  cancelled: 'The caller aborted, or an operator has cancelled the job or abandoned the effect.',
  closed: 'The client, backend or stream has been closed.',
  unsupported:
    'The backend, the resource or the file system lacks what this needs, or a newer version wrote the data.',
  corrupt: 'Stored data is damaged or incomplete; nothing was dropped or repaired.',
  'store-in-use': 'Another process owns this store.',
  'not-found': 'There is no such store, file, job or effect.',
  'storage-failed': 'The disk refused a write or a sync; the store stopped.',
  'epoch-regressed':
    'Either the backend was restored from older data (run `holdfast store advance`), or a different backend answers at its address.',
  'not-acquired':
    'The lock, permit or leadership did not become free in time, or the stock has fewer free units than requested.',
  'session-lost': 'The session ended; what it held is gone.',
  'lock-lost': 'The grant is no longer held.',
  deadlock: 'Waiting here would close a cycle of holders and waiters.',
  'job-failed': 'A job has failed.',
  'in-doubt': 'An effect may or may not have happened. Ask its provider, and resolve it.',
  'idempotency-conflict':
    'A job ID, effect ID, or idempotency key was already used with a different payload.',
  conflict: 'The request conflicts with the change of another writer; the message says more.',
  'already-exists': 'The name is already in use.',
  'stale-token': 'The token is older than the mark; a newer holder has acted.',
  'token-too-old':
    'The guard has forgotten the marks of tokens as old as this one. Acquire the lock again.',
  'invalid-token': 'The value is not a valid token or grant.',
  'wrong-lock': 'The grant is for another lock than the one that protects this resource.',
  'backend-mismatch':
    "The token is from a different lock backend than the tokens this resource has seen, so they can't be compared.",
  'token-unsigned': 'This guard requires a signed token, and the signature is missing or invalid.',
  'invalid-proof': 'A signature, certificate or log proof failed verification.',
  internal: 'A fault in the software; please report it.',
} as const;

/** The etcd package adds its private codes here. It translates them before they reach a client. */
// biome-ignore lint/suspicious/noEmptyInterface: only an interface can be extended by another package.
export interface PrivateErrorCodes {}

/** A minor release may add codes. */
export type ErrorCode = keyof typeof ERROR_CODES | keyof PrivateErrorCodes;
export type Outcome = 'rejected' | 'unknown';

export interface ErrorDetails {
  /** With `stale-token`: the refused token and the mark that refused it. */
  readonly token?: number;
  readonly mark?: number;
  /** With `unavailable` from a purge: the URLs of all caches that have not confirmed it. @beta */
  readonly caches?: readonly string[];
  /** Why a grant or session ended. */
  readonly reason?: LossReason;
  /** With `deadlock`: the names in the cycle, in order. */
  readonly cycle?: readonly string[];
  /** With `not-acquired`: the current holder, and since when it has held the grant, in milliseconds since 1970. With `stale-token`: the holder that has raised the mark. */
  readonly holder?: string | undefined;
  readonly sinceMs?: number | undefined;
  /** With `internal`: the fault has stopped the embedded store, which must be opened again. @internal */
  readonly isStopped?: boolean;
  /** With `store-in-use`: the process that owns the store. */
  readonly owner?: string;
  /** With `token-unsigned`: what is wrong with the signature. @beta */
  readonly signedToken?: SignedTokenFault;
}

/** @beta */
export type SignedTokenFault =
  | 'missing'
  | 'malformed'
  | 'unknown-key'
  | 'forged'
  | 'other-resource'
  | 'other-tenant'
  | 'other-token'
  | 'expired'
  | 'from-the-future';

export type LossReason =
  | 'revoked'
  /** The lock request was deleted while its session was alive, for example by a forced release. */
  | 'broken'
  | 'unreachable'
  /** The process was paused, or its event loop was blocked, until the deadline had passed. */
  | 'suspended'
  | 'unhealthy'
  /** The grant that was passed as `within` has ended. */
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
   * Returns a HoldfastError unchanged. Converts any other value to one with this outcome: aborts become `cancelled`, and
   * the rest `internal`.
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

/** In Jest, the errors of Node.js come from another realm, where `instanceof` does not recognize them. */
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

/** Returns the signal's reason if it is a HoldfastError; otherwise `deadline-exceeded` for a timeout, or `cancelled`. @beta */
export function abortError(signal: AbortSignal, outcome: Outcome): HoldfastError {
  const { reason } = signal;
  if (HoldfastError.is(reason)) return withOutcome(reason, outcome);
  const timeout = isError(reason) && readText(reason, 'name') === 'TimeoutError';
  return new HoldfastError(
    timeout ? 'deadline-exceeded' : 'cancelled',
    timeout ? 'no answer came in time' : 'the caller aborted',
    { outcome, cause: reason },
  );
}

/** Returns the error with another outcome. Values that are not HoldfastErrors are returned as they are. @beta */
export function withOutcome<T>(error: T, outcome: Outcome): T | HoldfastError {
  if (!HoldfastError.is(error) || error.outcome === outcome) return error;
  const { code, message, details, cause } = error;
  return new HoldfastError(code, message, { ...details, outcome, cause });
}

/** @beta */
export function invalidArgument(message: string): HoldfastError {
  return new HoldfastError('invalid-argument', message);
}

/** @beta */
export function backendClosed(): HoldfastError {
  return new HoldfastError('closed', 'the backend has been closed');
}

/** Like `errorMessage`, but never empty. Node's error for a host with several addresses has a code and no message. */
export function describeCause(error: unknown): string {
  return errorMessage(error) || (readText(error, 'code') ?? 'no reason was given');
}
