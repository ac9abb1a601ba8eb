/**
 * Decides what happens to a job after each kind of attempt outcome. Errors, crashes, and handoffs
 * are counted separately.
 */
import { systemRandom } from '../../base/node/system.ts';
import { HoldfastError } from '../../model/errors.ts';
import { isNonRetryable } from '../../model/non-retryable.ts';
import { findObstacle } from '../effects/errors.ts';
import { isRetryable } from '../effects/rules.ts';
import { describeFailure } from '../error-texts.ts';
import { ATTEMPT_COLUMNS, type AttemptEnd } from '../history.ts';
import {
  afterCrash,
  afterHandOver,
  eraseIfAsked,
  isFailing,
  type JobChange,
  toCancelled,
  toWaiting,
} from '../job-rows.ts';
import { toValueColumns } from '../large-values.ts';
import { FOR_EVER } from '../limits.ts';
import { findOpenCalls } from '../ordering/doubts.ts';
import type { JobRow } from '../store/schema.ts';
import type { Tables } from '../store/tables.ts';
import type { Definition } from './definition.ts';

export const TAKEN_COLUMNS = [
  'key',
  'name',
  'id',
  'state',
  'payload',
  'checkpoint',
  'recent_checkpoints',
  'error',
  'enqueue_id',
  'attempt_id',
  'commits',
  'failures',
  'crashes',
  'at_most_once',
  'scheduled_at',
  'stalls_at',
  'retention_ms',
  'is_awaited',
  'payload_hash',
  'ordering_key',
  'ordering_hash',
  'unique_hash',
  'uses_idempotent_for',
  ...ATTEMPT_COLUMNS,
] as const;
export type TakenJob = Pick<JobRow, (typeof TAKEN_COLUMNS)[number]>;

/**
 * Why an attempt stopped early, other than a plain `error`:
 *
 * - `hand-over`: something that isn't the job's fault, such as a shutdown, an outage, a restore, or
 *   an operator's restart.
 * - `conflict`: the transaction conflicted with another one, so a new attempt has to reload its
 *   data.
 * - `crash`: the worker or the transaction was lost, possibly because of the job.
 */
export interface Interruption {
  readonly kind: 'error' | 'hand-over' | 'conflict' | 'crash';
  readonly error: unknown;
  /** Set if the `error` is that the attempt ran out of time. */
  readonly isTimeout?: boolean;
}

export type Ending =
  | Interruption
  | { readonly kind: 'completed'; readonly result: string | null }
  | { readonly kind: 'snooze'; readonly delayMs: number };

export interface Subject {
  readonly tables: Tables;
  readonly definition: Definition;
  readonly row: TakenJob;
}

const CONFLICT_BACKOFF_MS = 100;
const CONFLICT_BACKOFF_MS_MAX = 2_000;
const FREE_CONFLICTS_MS = 60_000;

/**
 * Transaction conflicts are normal, so they don't use up retries at first. But a job could conflict
 * every time. So a conflict counts as an error once the job has gone a minute without a commit,
 * provided that an earlier attempt has already failed.
 */
export function escalateConflict({ tables, definition, row }: Subject, ending: Ending): Ending {
  if (ending.kind !== 'conflict' || row.error === null) return ending;
  const progressAtMs = row.stalls_at! - definition.stalledMs;
  return tables.now() - progressAtMs < FREE_CONFLICTS_MS ? ending : { ...ending, kind: 'error' };
}

export function toJobChange(subject: Subject, ending: Ending): JobChange {
  const { tables, row } = subject;
  switch (ending.kind) {
    case 'completed': {
      if (isFailing(row)) return afterFailureHandler(row);
      // A process that only enqueues jobs may not have the worker's `retention`, so the longer one applies.
      const retentionMs = Math.max(row.retention_ms, tables.host.retentionMs);
      // Scheduled runs don't expire, because `historyMax` prunes them instead.
      const expires_at = row.scheduled_at === null ? tables.now() + retentionMs : null;
      return {
        state: 'completed',
        ...toValueColumns('result', ending.result),
        ...eraseIfAsked(row),
        recent_checkpoints: null,
        error: null,
        error_detail: null,
        expires_at,
      };
    }
    case 'snooze':
      return toSnoozed(subject, ending.delayMs);
    case 'hand-over':
      return afterHandOver(row);
    case 'crash':
      // If there's no earlier error, record the crash's cause so that operators can see what
      // happened.
      return { ...afterCrash(row), ...(row.error === null && describeFailure(ending.error)) };
    case 'conflict': {
      const pauseMs =
        Math.min(row.attempts * CONFLICT_BACKOFF_MS, CONFLICT_BACKOFF_MS_MAX) * systemRandom.next();
      return {
        ...afterHandOver(row),
        ...describeFailure(ending.error),
        due_at: tables.calendarNow() + Math.floor(pauseMs),
      };
    }
    case 'error':
      return {
        ...describeFailure(ending.error),
        failures: row.failures + 1,
        ...afterError(subject, ending.error),
      };
  }
}

/** Describes an attempt for the job's history. */
export function toAttemptEnd(ending: Exclude<Ending, { kind: 'completed' }>): AttemptEnd {
  if (ending.kind === 'snooze') return { outcome: 'snoozed' };
  if (ending.kind === 'hand-over') return { outcome: 'handed-over' };
  return { outcome: ending.isTimeout ? 'timeout' : ending.kind, ...describeFailure(ending.error) };
}

/**
 * Marks the job as failed once `onFailure` is done. Taking the job to run `onFailure` incremented
 * `attempts`, so this undoes that, because only runs of the job's own handler count.
 */
function afterFailureHandler(row: TakenJob): JobChange {
  return {
    state: 'failed',
    failure_handler: 'completed',
    failure_handler_error: null,
    failure_handler_error_detail: null,
    attempts: row.attempts - 1,
  };
}

/**
 * Keeps a job retrying after it has run out of its default retries, for as long as the provider would deduplicate its unanswered
 * calls, and marks it as in doubt after that. This asks the effects table, because the attempt may have timed out mid-call, or failed before it reached the effect.
 */
export async function retryWhileDeduplicated(
  subject: Subject,
  { ending, change }: { readonly ending: Ending; readonly change: JobChange },
): Promise<JobChange> {
  const { tables, definition, row } = subject;
  const givesUp = change.state === 'failed' || change.state === 'in-doubt';
  if (!givesUp || !definition.hasDefaultRetries) return change;
  if (ending.kind !== 'error' || !canRetryHelp(ending.error)) return change;
  const calls = await findOpenCalls(tables, row, FOR_EVER);
  const nowMs = tables.now();
  if (calls.every((call) => call.retryable_until === null)) return change;
  const closed = calls.find((call) => !isRetryable(call, nowMs));
  if (closed)
    return { ...change, state: 'in-doubt', effect_id: closed.id, due_at: tables.calendarNow() };
  // Cut the backoff short when the deduplication window closes, so that the job is reported as in
  // doubt without delay.
  const leftMs = Math.min(...calls.map((call) => call.retryable_until!)) - nowMs;
  return { ...change, effect_id: null, ...toBackingOff(subject, leftMs) };
}

/**
 * A job that keeps snoozing briefly is eventually reported as stalled, because it may be polling
 * for something that never happens. A snooze of at least `stalledAfter` is deliberate, so it resets
 * the stall timer.
 */
function toSnoozed({ tables, definition, row }: Subject, delayMs: number): JobChange {
  // A snoozed scheduled run holds back the later runs, so it's reported as stalled even after a
  // long snooze.
  const isDeliberate = delayMs >= definition.stalledMs && row.scheduled_at === null;
  return {
    state: 'delayed',
    due_at: tables.calendarNow() + delayMs,
    ...(isDeliberate && { stalls_at: null }),
  };
}

function canRetryHelp(error: unknown): boolean {
  const obstacle = findObstacle(error);
  const isMistake = (['invalid-argument', 'idempotency-conflict'] as const).some((code) =>
    HoldfastError.is(error, code),
  );
  return (obstacle ? obstacle.mayRetry : !isMistake) && !isNonRetryable(error);
}

function afterError(subject: Subject, error: unknown): JobChange {
  const { tables, definition, row } = subject;
  if (canRetryHelp(error) && row.failures < definition.retries) return toBackingOff(subject);
  const obstacle = findObstacle(error);
  if (!obstacle || row.at_most_once) return { state: 'failed' };
  const { id, state } = obstacle.effect;
  // Check an in-doubt job right away, in case its effect was resolved after the attempt read it.
  const stopped: JobChange =
    state === 'abandoned'
      ? toCancelled(tables, row)
      : { state: 'in-doubt', due_at: tables.calendarNow() };
  return { ...stopped, effect_id: id };
}

/** The database may have rejected a character in the result or the error, so this message is plain ASCII. */
export function unrecordedError({ kind }: Ending, cause: unknown): Error {
  const what = kind === 'completed' ? 'result' : 'outcome';
  const text = `The database rejected the attempt's ${what}: ${describeFailure(cause).error}`;
  return new Error(text.replace(/[^ -~]/g, '?'));
}

/** `change` is undefined if the attempt couldn't record its outcome. */
export function logEnding(
  { host }: Tables,
  {
    row,
    change,
  }: { row: Pick<JobRow, 'name' | 'id' | 'attempts' | 'failure_handler'>; change?: JobChange },
  { kind, error }: Interruption,
): void {
  const { name, id, attempts } = row;
  const what = isFailing(row)
    ? `The onFailure handler of the "${name}" job "${id}" stopped, and ${describeNextHandlerState(change)}`
    : `Attempt ${attempts} of the "${name}" job "${id}" stopped, and the job ${describeNextState(change)}`;
  const hasGivenUp = change?.state === 'failed' || change?.failure_handler === 'pending';
  const level = kind === 'error' || kind === 'crash' || hasGivenUp ? 'error' : 'info';
  const text = `${what}: ${describeFailure(error).error}`;
  host.log(level, text, { job: name, id, attempt: attempts, error, worker: host.holder });
}

export function logLapse({ host }: Tables, { name, id, attempts }: TakenJob, ms: number): void {
  const text = `The "${name}" job "${id}" lost attempt ${attempts}, because the event loop was blocked (or the process was paused) for ${(ms / 1_000).toFixed(1)} s and the worker's lease expired. Split CPU-heavy code into steps shorter than ${host.ttlMs / 2_000} s with job.saveCheckpoint between them, lower \`concurrency\`, use a worker thread, or raise \`ttl\`.`;
  host.log('error', text, { job: name, id, attempt: attempts, worker: host.holder });
}

function describeNextState(change: JobChange | undefined): string {
  if (!change) return 'has moved on without it';
  const { state, failure_handler } = change;
  if (failure_handler === 'pending') return 'has given up, so its onFailure handler runs next';
  if (state === 'in-doubt') return 'is now waiting for someone to resolve its effect';
  return state === 'waiting' || state === 'suspect' ? 'will run again' : `is now ${state}`;
}

function describeNextHandlerState(change: JobChange | undefined): string {
  if (!change) return 'the job has moved on without it';
  if (change.state !== 'failed') return 'will run again';
  return change.failure_handler === 'failed'
    ? "won't run again, so the job has failed without its writes"
    : 'had already committed';
}

/** The delay before a retry doubles with each of the job's earlier failures. */
function toBackingOff({ tables, definition, row }: Subject, delayMsMax = Infinity): JobChange {
  const { backoffMs, backoffMsMax } = definition;
  // After enough failures, the factor overflows to Infinity, and 0 times Infinity is NaN.
  const doubledMs = backoffMs === 0 ? 0 : backoffMs * 2 ** row.failures;
  const delayMs = Math.floor(Math.min(doubledMs, backoffMsMax, delayMsMax));
  return { ...toWaiting(row), due_at: tables.calendarNow() + delayMs };
}
