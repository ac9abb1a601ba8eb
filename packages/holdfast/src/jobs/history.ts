/**
 * Keeps a job's last attempts in its row. The write that ends an attempt adds the entry, so that
 * doesn't take an extra round trip. A running or completed attempt doesn't need an entry, because the
 * row's other columns already describe it.
 */
import type { JobAttempt } from '../model/jobs.ts';
import { isFailing, type JobChange } from './job-rows.ts';
import type { JobRow } from './store/schema.ts';
import type { Tables } from './store/tables.ts';
import { decodeValue } from './values.ts';

/** The columns that `closeAttempt` needs. */
export const ATTEMPT_COLUMNS = [
  'attempts',
  'holder',
  'started_at',
  'history',
  'erases_payload',
  'has_failure_handler',
  'failure_handler',
] as const;
export type AttemptRow = Pick<JobRow, (typeof ATTEMPT_COLUMNS)[number]>;

export interface AttemptEnd extends Partial<Pick<JobRow, 'error' | 'error_detail'>> {
  readonly outcome: Exclude<JobAttempt['outcome'], 'running' | 'completed'>;
}

const ATTEMPTS_MAX = 10;
const DETAIL_LENGTH_MAX = 1_000;

/**
 * Adds the attempt's history entry to `change`, which must take the job out of `running` without
 * completing it. If the change would fail a job that has `onFailure`, the job goes back to
 * `waiting` with that handler pending instead.
 *
 * A run of `onFailure` doesn't count as one of the job's attempts, so it leaves the job's history,
 * attempt count, and error as they were.
 */
export function closeAttempt(
  tables: Tables,
  { row, change }: { readonly row: AttemptRow; readonly change: JobChange },
  end: AttemptEnd,
): JobChange {
  const isFailed = change.state === 'failed';
  if (isFailing(row)) {
    const { error: _error, error_detail: _detail, ...others } = change;
    return {
      ...others,
      attempts: row.attempts - 1,
      ...(end.error && {
        failure_handler_error: end.error,
        failure_handler_error_detail: end.error_detail ?? null,
      }),
      ...(isFailed && { failure_handler: 'failed' }),
    };
  }
  const history = [...readEntries(row), toEntry(row, end, tables.now())].slice(-ATTEMPTS_MAX);
  const closed = { ...change, history: JSON.stringify(history) };
  if (!isFailed || !row.has_failure_handler) return closed;
  return { ...closed, state: 'waiting', failure_handler: 'pending', failures: 0, crashes: 0 };
}

/** Returns the job's last attempts, oldest first. */
export function listAttempts(row: AttemptRow & Pick<JobRow, 'state' | 'updated_at'>): JobAttempt[] {
  const { state } = row;
  const entries = readEntries(row);
  if ((state !== 'running' && state !== 'completed') || isFailing(row)) return entries;
  const endedAtMs = state === 'completed' ? row.updated_at : undefined;
  return [...entries, toEntry(row, { outcome: state }, endedAtMs)].slice(-ATTEMPTS_MAX);
}

function readEntries({ history }: Pick<JobRow, 'history'>): JobAttempt[] {
  return decodeValue(history) ?? [];
}

function toEntry(
  row: AttemptRow,
  end: Omit<AttemptEnd, 'outcome'> & Pick<JobAttempt, 'outcome'>,
  endedAtMs: number | undefined,
): JobAttempt {
  // An error message may quote the payload, and the history outlives it.
  const { error, error_detail } = row.erases_payload ? ({} as AttemptEnd) : end;
  const detail = error_detail === error ? undefined : error_detail;
  return {
    attempt: row.attempts,
    holder: row.holder!,
    startedAtMs: row.started_at!,
    endedAtMs,
    outcome: end.outcome,
    error: error ?? undefined,
    errorDetail: detail?.slice(0, DETAIL_LENGTH_MAX).toWellFormed(),
  };
}
