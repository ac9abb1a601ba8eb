/** Converts PostgreSQL errors to `HoldfastError`, no matter how the client has wrapped them. */

import { parseObject } from '../../base/text.ts';
import { listCauses, readProperty, readText } from '../../base/thrown.ts';
import {
  describeCause,
  type ErrorCode,
  type ErrorDetails,
  HoldfastError,
} from '../../model/errors.ts';
import { lostCommitError } from '../errors.ts';
import type { Plan } from '../transaction.ts';

export interface ServerError {
  /** The SQLSTATE. */
  readonly state: string;
  readonly message: string;
  readonly detail: string | undefined;
}

/**
 * Finds the server's error in a chain of causes. Returns undefined if the error didn't come from
 * PostgreSQL or a connection pooler.
 */
export function findServerError(error: unknown): ServerError | undefined {
  for (const at of listCauses(error)) {
    // For an error from PgBouncer, postgres.js only sets `severity_local`. Prisma uses `originalCode` and `originalMessage`.
    const hasSeverity = readText(at, 'severity') || readText(at, 'severity_local');
    const state = readProperty(at, hasSeverity ? 'code' : 'originalCode');
    if (typeof state !== 'string') continue;
    const message = readText(at, 'originalMessage') ?? readText(at, 'message') ?? state;
    return { state, message, detail: readText(at, 'detail') };
  }
  return undefined;
}

/**
 * The SQLSTATEs that get special handling. Those starting with `HF` are raised by our own SQL
 * functions.
 */
export const STATES = {
  protocolViolation: '08P01',
  readOnlyTransaction: '25006',
  noTransaction: '25P01',
  inFailedTransaction: '25P02',
  idleTimeout: '25P03',
  noSuchSavepoint: '3B001',
  deadlock: '40P01',
  outOfMemory: '53200',
  writeWithoutLock: 'HF002',
  otherBackend: 'HF005',
  tooOld: 'HF008',
  olderFollower: 'HF010',
} as const;

/** Our error codes, by SQLSTATE or by its first two characters. */
const CODES: Readonly<Record<string, ErrorCode>> = {
  HF001: 'stale-token',
  [STATES.writeWithoutLock]: 'wrong-lock',
  HF003: 'invalid-token',
  HF004: 'invalid-argument',
  [STATES.otherBackend]: 'backend-mismatch',
  HF006: 'wrong-lock',
  HF007: 'unsupported',
  [STATES.tooOld]: 'token-too-old',
  [STATES.olderFollower]: 'conflict',
  // The value can't be stored, such as a string that contains a null byte.
  '22': 'invalid-argument',
  // Unique violation.
  '23505': 'conflict',
  [STATES.readOnlyTransaction]: 'invalid-argument',
  '28': 'unauthenticated',
  // The schema or function doesn't exist.
  '3F000': 'unsupported',
  '42883': 'unsupported',
  // A serialization failure.
  '40001': 'conflict',
  [STATES.deadlock]: 'conflict',
  // The table, column, or role doesn't exist.
  '42': 'invalid-argument',
  '42501': 'permission-denied',
  // `lock_timeout` and `statement_timeout`.
  '55P03': 'deadline-exceeded',
  '57014': 'deadline-exceeded',
};

/**
 * Converts an error from one of the guard's own statements, in a transaction that hasn't committed.
 */
export function databaseError(cause: unknown): HoldfastError {
  if (HoldfastError.is(cause)) return cause;
  const { state = '', message = describeCause(cause), detail } = findServerError(cause) ?? {};
  // When `holdfast.follow` rejects a query, Prisma keeps only the error's code and message.
  if (readText(cause, 'code') === 'stale-token')
    return new HoldfastError('stale-token', message, { cause });
  if (state === STATES.outOfMemory) {
    const text = `PostgreSQL ran out of memory. If your calls take hundreds of locks, run fewer of them at once or raise max_locks_per_transaction. Cause: ${message}`;
    return new HoldfastError('resource-exhausted', text, { cause });
  }
  // PgBouncer uses the same SQLSTATE for all of its errors.
  const isLogin =
    state === STATES.protocolViolation && /authentication failed|no such user/i.test(message);
  const code = isLogin ? 'unauthenticated' : (CODES[state] ?? CODES[state.slice(0, 2)]);
  if (!code) return new HoldfastError('unavailable', `PostgreSQL: ${message}`, { cause });
  const { token, mark, holder }: ErrorDetails =
    (code === 'stale-token' && parseObject(detail ?? '')) || {};
  const details = { ...(token && { token, mark }), ...(holder && { holder }) };
  return new HoldfastError(code, message, { cause, ...details });
}

/**
 * Like `databaseError`, but for statements that have to write. A read-only database counts as
 * `unavailable`, so that jobs and leaders wait out a failover.
 */
export function writeError(cause: unknown): HoldfastError {
  const error = databaseError(cause);
  return findServerError(cause)?.state === STATES.readOnlyTransaction
    ? new HoldfastError('unavailable', error.message, { cause })
    : error;
}

/**
 * Converts an error from a commit. The transaction may have committed just before the server shut
 * down or the connection failed.
 */
export function commitError(cause: unknown): unknown {
  const state = findServerError(cause)?.state;
  // If the connection or the server itself failed, the commit's outcome is unknown.
  if (!state || /^(08|5[378]|XX)/.test(state)) return lostCommitError(cause);
  // Rejections from our own SQL functions, and transaction conflicts.
  if (/^(HF|40)/.test(state)) return databaseError(cause);
  if (state === STATES.noSuchSavepoint || state === STATES.noTransaction)
    return hiddenCommitError(cause);
  if (state !== STATES.inFailedTransaction) return cause;
  const text =
    'The database rolled back the transaction because one of its statements failed. To recover from a failed statement, run it in a savepoint.';
  return new HoldfastError('invalid-argument', text, { cause });
}

function hiddenCommitError(cause: unknown): HoldfastError {
  const text =
    "The callback ended Holdfast's transaction. Any writes after that point weren't protected and may have been saved. Use savepoints instead, and let Holdfast commit.";
  return new HoldfastError('invalid-argument', text, { outcome: 'unknown', cause });
}

/** What to do with a client that the guard can't run its transactions on. */
export const FENCE_ADVICE =
  "You can protect another library's transactions with fence(grant, { tx }), but only if it runs on pg or postgres.js 4.";

export function unsuitableClient(problem: string, cause?: unknown): HoldfastError {
  const text = `Holdfast can't work with this client because ${problem}. Pass a pg pool instead. ${FENCE_ADVICE}`;
  return new HoldfastError('unsupported', text, { cause });
}

export function lostConnectionError(cause: unknown): HoldfastError {
  const text = `The connection was lost and the transaction was rolled back: ${describeCause(cause)}`;
  return new HoldfastError('unavailable', text, { cause });
}

/**
 * Builds the error for an idle timeout. If the transaction itself was the lock, the lock is lost
 * too.
 */
export function idleError(cause: unknown, { hold }: Pick<Plan, 'hold'>): HoldfastError {
  const text =
    'The database rolled back the transaction because the process was paused, or its event loop was blocked, for longer than `idleTimeout`. Do CPU-heavy steps outside the transaction or in a worker thread, or raise `idleTimeout`.';
  if (!hold) return new HoldfastError('deadline-exceeded', text, { cause });
  const loss = `The lock "${hold.names[0]}" was lost. ${text}`;
  return new HoldfastError('lock-lost', loss, { cause, reason: 'suspended' });
}
