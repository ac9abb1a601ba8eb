/**
 * Decides what happens to a job after each kind of attempt outcome. Errors, crashes, and handoffs
 * are counted separately.
 */
import { systemRandom } from '../../base/node/system.ts';
import { HoldfastError } from '../../model/errors.ts';
import { isNonRetryable } from '../../model/non-retryable.ts';
import { findObstacle } from '../effects/errors.ts';
import { describeFailure } from '../error-texts.ts';
import { afterCrash, afterHandOver, type JobChange, toCancelled, toWaiting } from '../job-rows.ts';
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
  'attempts',
  'failures',
  'crashes',
  'holder',
  'at_most_once',
  'scheduled_at',
  'started_at',
  'stalls_at',
  'retention_ms',
  'is_awaited',
  'payload_hash',
  'ordering_key',
  'ordering_hash',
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

const CONFLICT_PAUSE_MS = 100;
const CONFLICT_PAUSE_MS_MAX = 2_000;
const FREE_CONFLICTS_MS = 60_000;
const BACKOFF_MS_MAX = 3_600_000;

/**
 * Conflicts are normal, so they don't use up retries at first. But a job may lose every time, so they count as errors once
 * it has gone a minute without a commit, unless this is the first attempt to fail.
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
      // A process that only enqueues jobs may not have the worker's `retention`, so the longer one applies.
      const retentionMs = Math.max(row.retention_ms, tables.host.retentionMs);
      // Scheduled runs don't expire, because `historyMax` prunes them instead.
      const expires_at = row.scheduled_at === null ? tables.now() + retentionMs : null;
      return {
        state: 'completed',
        result: ending.result,
        payload: null,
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
        Math.min(row.attempts * CONFLICT_PAUSE_MS, CONFLICT_PAUSE_MS_MAX) * systemRandom.next();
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

/** Short snoozes add up to a stall, because the job may be polling for something that never happens. A long one is deliberate. */
function toSnoozed({ tables, definition, row }: Subject, delayMs: number): JobChange {
  // A scheduled run holds back the later ones, so it has to be reported either way.
  const isDeliberate = delayMs >= definition.stalledMs && row.scheduled_at === null;
  return {
    state: 'delayed',
    due_at: tables.calendarNow() + delayMs,
    ...(isDeliberate && { stalls_at: null }),
  };
}

function afterError({ tables, definition, row }: Subject, error: unknown): JobChange {
  const obstacle = findObstacle(error);
  const isMistake = (['invalid-argument', 'idempotency-conflict'] as const).some((code) =>
    HoldfastError.is(error, code),
  );
  const canRetryHelp = obstacle ? obstacle.mayRetry : !isMistake;
  if (canRetryHelp && !isNonRetryable(error) && row.failures < definition.retries) {
    const backoffMs = findBackoffMs(definition.backoffMs, row.failures);
    return { ...toWaiting(row), due_at: tables.calendarNow() + Math.floor(backoffMs) };
  }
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

export function logEnding(
  { host }: Tables,
  row: Pick<JobRow, 'name' | 'id' | 'attempts'> & { readonly state: JobRow['state'] | undefined },
  { kind, error }: Interruption,
): void {
  const { name, id, attempts, state } = row;
  const next = describeNextState(state);
  const text = `Attempt ${attempts} of the "${name}" job "${id}" stopped, and the job ${next}: ${describeFailure(error).error}`;
  const level = kind === 'error' || kind === 'crash' || state === 'failed' ? 'error' : 'info';
  host.log(level, text, { job: name, id, attempt: attempts, error, worker: host.holder });
}

export function logLapse({ host }: Tables, { name, id, attempts }: TakenJob, ms: number): void {
  const text = `The "${name}" job "${id}" lost attempt ${attempts}, because the event loop was blocked (or the process was paused) for ${(ms / 1_000).toFixed(1)} s and the worker's lease expired. Split CPU-heavy code into steps shorter than ${host.ttlMs / 2_000} s with job.saveCheckpoint between them, lower \`concurrency\`, use a worker thread, or raise \`ttl\`.`;
  host.log('error', text, { job: name, id, attempt: attempts, worker: host.holder });
}

/** `state` is undefined if the attempt couldn't record its outcome. */
function describeNextState(state: JobRow['state'] | undefined): string {
  if (state === undefined) return 'has moved on without it';
  return state === 'waiting' || state === 'suspect' ? 'will run again' : `is now ${state}`;
}

/** The delay before a retry, which doubles with each of the earlier `failures`. */
function findBackoffMs(firstMs: number, failures: number): number {
  // After enough failures, the factor overflows to Infinity, and 0 times Infinity is NaN.
  if (firstMs === 0) return 0;
  return Math.min(firstMs * 2 ** failures, Math.max(firstMs, BACKOFF_MS_MAX));
}
