/** The row of a job, and the rules by which it changes. */
import { HoldfastError } from '../../model/errors.ts';
import type { JobReport } from '../../model/work.ts';
import type { Row } from './table.ts';
import { decodeValue } from './values.ts';

export interface JobRow extends Row {
  readonly kind: 'job';
  readonly state: 'open' | 'failed' | 'cancelled' | 'done';
  /** The random id of the attempt that may write. A token would not do, because `cancel` and `restart` have none. */
  readonly run?: string | undefined;
  readonly attempt: number;
  readonly holder: string;
  readonly checkpoint: string;
  readonly commits: number;
  /** Whether the last attempt has changed the checkpoint. */
  readonly hasProgress: boolean;
  /** The failed attempts since the checkpoint last changed. */
  readonly failures: number;
  readonly lastError?: string;
  /** A live worker keeps moving this time, so that operators need not ask the engine. */
  readonly aliveUntilMs: number;
  readonly stalledAfterMs: number;
  /** The moment of the tick, for a job of a schedule. */
  readonly tickAtMs?: number | undefined;
}

export function endAttempt(row: JobRow, state: JobRow['state']): JobRow {
  return {
    ...row,
    state,
    isOpen: state === 'open' || state === 'failed',
    run: undefined,
    aliveUntilMs: 0,
  };
}

export function failAttempt(row: JobRow, lastError: string, retries: number): JobRow {
  const failures = row.failures + 1;
  return { ...endAttempt(row, failures > retries ? 'failed' : 'open'), failures, lastError };
}

/** A lost attempt without progress is a failure, because the job may be what kills its workers. */
export function countLostAttempt(row: JobRow, retries: number): JobRow {
  if (!row.run || row.hasProgress) return row;
  return failAttempt(
    row,
    `${row.holder} has died or lost the lock before a new checkpoint`,
    retries,
  );
}

/** The result of a job that has ended. Errors: `job-failed`, `cancelled`. */
export function readOutcome<T>(id: string, row: JobRow, cause?: unknown): T {
  if (row.state === 'done') return decodeValue(row.result);
  const remedy =
    'To go on from its checkpoint, call db.jobs.restart(id), or run `holdfast jobs restart`';
  throw row.state === 'cancelled'
    ? new HoldfastError('cancelled', `the job "${id}" was cancelled. ${remedy}`)
    : new HoldfastError('job-failed', `the job "${id}" has failed: ${row.lastError}. ${remedy}`, {
        cause,
      });
}

export function reportJob(id: string, row: JobRow, nowMs: number): JobReport {
  const { commits, holder, attempt, lastError, updatedAtMs } = row;
  const isStalled = nowMs > Math.min(row.aliveUntilMs, updatedAtMs + row.stalledAfterMs);
  const state = row.state !== 'open' ? row.state : isStalled ? 'stalled' : 'running';
  return {
    id,
    state,
    checkpoint: decodeValue(row.checkpoint),
    commits,
    holder,
    attempt,
    lastError,
    updatedAtMs,
  };
}
