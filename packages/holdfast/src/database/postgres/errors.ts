/** Converts the errors of PostgreSQL, however the client has wrapped them. */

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

/** Undefined if the error is no answer of the database or its pooler. */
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

/** The SQLSTATEs that the guard tells apart. Its own SQL raises those that begin with `HF`. */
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
  // A value cannot be stored, such as a text with a zero byte.
  '22': 'invalid-argument',
  // A duplicate in a unique index.
  '23505': 'conflict',
  [STATES.readOnlyTransaction]: 'invalid-argument',
  '28': 'unauthenticated',
  // There is no such schema or function.
  '3F000': 'unsupported',
  '42883': 'unsupported',
  // A serialization failure.
  '40001': 'conflict',
  [STATES.deadlock]: 'conflict',
  // There is no such table, column or role.
  '42': 'invalid-argument',
  '42501': 'permission-denied',
  // `lock_timeout` and `statement_timeout`.
  '55P03': 'deadline-exceeded',
  '57014': 'deadline-exceeded',
};

/** Converts the error of a statement of the guard, whose transaction has not committed. */
export function databaseError(cause: unknown): HoldfastError {
  if (HoldfastError.is(cause)) return cause;
  const { state = '', message = describeCause(cause), detail } = findServerError(cause) ?? {};
  // Prisma keeps only the code and the message of a refusal by `holdfast.follow`.
  if (readText(cause, 'code') === 'stale-token')
    return new HoldfastError('stale-token', message, { cause });
  if (state === STATES.outOfMemory) {
    const text = `PostgreSQL: ${message}. If calls take hundreds of names, run fewer of them at once, or raise max_locks_per_transaction`;
    return new HoldfastError('resource-exhausted', text, { cause });
  }
  // PgBouncer has one state for all its errors.
  const isLogin =
    state === STATES.protocolViolation && /authentication failed|no such user/i.test(message);
  const code = isLogin ? 'unauthenticated' : (CODES[state] ?? CODES[state.slice(0, 2)]);
  if (!code) return new HoldfastError('unavailable', `PostgreSQL: ${message}`, { cause });
  const { token, mark, holder }: ErrorDetails =
    (code === 'stale-token' && parseObject(detail ?? '')) || {};
  const details = { ...(token && { token, mark }), ...(holder && { holder }) };
  return new HoldfastError(code, message, { cause, ...details });
}

/** Like `databaseError`, for the statements of jobs. They wait for a database that is read-only during a failover. */
export function tablesError(cause: unknown): HoldfastError {
  const error = databaseError(cause);
  return findServerError(cause)?.state === STATES.readOnlyTransaction
    ? new HoldfastError('unavailable', error.message, { cause })
    : error;
}

/** Converts the error of a commit. The database may have committed before it shut down or the connection failed. */
export function commitError(cause: unknown): unknown {
  const state = findServerError(cause)?.state;
  // These classes are failures of the connection or of the server itself.
  if (!state || /^(08|5[378]|XX)/.test(state)) return lostCommitError(cause);
  // These are the refusals of the guard's SQL, and conflicts.
  if (/^(HF|40)/.test(state)) return databaseError(cause);
  if (state === STATES.noSuchSavepoint || state === STATES.noTransaction)
    return hiddenCommitError(cause);
  if (state !== STATES.inFailedTransaction) return cause;
  const text = 'the database rolled the transaction back, because one of its statements had failed';
  return new HoldfastError('invalid-argument', text, { cause });
}

function hiddenCommitError(cause: unknown): HoldfastError {
  const text =
    'the work has ended the transaction of the guard. What it wrote afterwards was not protected, and may be stored. Use savepoints, and let the guard commit';
  return new HoldfastError('invalid-argument', text, { outcome: 'unknown', cause });
}

export function unsuitableClient(problem: string, cause?: unknown): HoldfastError {
  const text = `the guard cannot work with this client, because ${problem}. Pass a pool of pg, and fence your own transactions with fence(grant, { tx })`;
  return new HoldfastError('unsupported', text, { cause });
}

export function lostConnectionError(cause: unknown): HoldfastError {
  const text = `the connection was lost, and the transaction was rolled back: ${describeCause(cause)}`;
  return new HoldfastError('unavailable', text, { cause });
}

/** If the transaction itself was the lock, then that lock is gone too. */
export function idleError(cause: unknown, { hold }: Pick<Plan, 'hold'>): HoldfastError {
  const text =
    'the process was paused, or its event loop was blocked, for longer than `idleTimeout`, so the database rolled the transaction back. Do CPU-heavy steps outside the transaction or in a worker thread, or raise `idleTimeout`';
  if (!hold) return new HoldfastError('deadline-exceeded', text, { cause });
  const loss = `the lock "${hold.names[0]}" was lost: ${text}`;
  return new HoldfastError('lock-lost', loss, { cause, reason: 'suspended' });
}
