/** Converts job rows to the reports that operators see. */
import type { JobCounts, JobReport, JobState } from '../../model/jobs.ts';
import { holdsKey, isFailing } from '../job-rows.ts';
import type { JobRow } from '../store/schema.ts';
import type { Where } from '../store/statements.ts';

export const REPORT_COLUMNS = [
  'key',
  'name',
  'id',
  'state',
  'due_at',
  'error',
  'commits',
  'attempts',
  'crashes',
  'holder',
  'at_most_once',
  'effect_id',
  'parent_name',
  'parent_id',
  'started_at',
  'updated_at',
  'stalls_at',
  'ordering_key',
  'has_key',
  'coalesced_into',
  'unique_key',
  'progress',
  'failure_handler',
  'failure_handler_error',
  'erases_payload',
  'enqueued_at',
] as const;
export type ReportedRow = Pick<JobRow, (typeof REPORT_COLUMNS)[number]>;

/** The states that need manual intervention come first. */
export const ALL_STATES: readonly JobRow['state'][] = [
  'failed',
  'in-doubt',
  'running',
  'suspect',
  'waiting',
  'queued',
  'delayed',
  'cancelled',
  'completed',
  'skipped',
];

/** No report reads a `retired` row, because that state isn't in `ALL_STATES`. */
export function reportState(state: JobRow['state']): JobState {
  return state === 'suspect' || state === 'queued' ? 'waiting' : (state as JobState);
}

/** Selects the stalled jobs in an active state. A job that's already due is only waiting for a free worker, so it doesn't count. */
export function whereStalled(state: JobRow['state'], nowMs: number): Where<JobRow> {
  return {
    state,
    stalls_at: { atMost: nowMs },
    ...(state !== 'running' && { due_at: { atLeast: nowMs } }),
  };
}

export function reportJob(row: ReportedRow, nowMs: number): JobReport {
  const { name, id, commits, crashes } = row;
  const state = reportState(row.state);
  const isPending = state === 'waiting' || state === 'delayed';
  return {
    name,
    id,
    state,
    isStalled:
      (state === 'running' || (isPending && row.due_at >= nowMs)) &&
      (row.stalls_at ?? Infinity) <= nowMs,
    isAtMostOnce: row.at_most_once === true,
    // Taking a job to run its `onFailure` counts as an attempt in the row, until that attempt ends.
    attempts: row.attempts - Number(state === 'running' && isFailing(row)),
    commits,
    crashes,
    holder: row.holder ?? undefined,
    error: row.error ?? undefined,
    effect: row.effect_id ?? undefined,
    parent: row.parent_name === null ? undefined : { name: row.parent_name, id: row.parent_id! },
    orderingKey: row.ordering_key ?? undefined,
    holdsKey: holdsKey(row),
    coalescedInto: row.coalesced_into ?? undefined,
    uniqueKey: row.unique_key ?? undefined,
    progress: row.progress ?? undefined,
    failureHandler: row.failure_handler ?? undefined,
    failureHandlerError: row.failure_handler_error ?? undefined,
    keepsPayload: !row.erases_payload,
    enqueuedAtMs: row.enqueued_at,
    dueAtMs: isPending ? row.due_at : undefined,
    startedAtMs: row.started_at ?? undefined,
    updatedAtMs: row.updated_at,
  };
}

export function sumByState(
  groups: readonly { readonly state: JobRow['state']; readonly count: number }[],
): JobCounts {
  const counts: Partial<Record<JobState, number>> = {};
  for (const { state, count } of groups)
    counts[reportState(state)] = (counts[reportState(state)] ?? 0) + count;
  return counts;
}
