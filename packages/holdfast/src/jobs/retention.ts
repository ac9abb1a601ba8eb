/**
 * What happens to a finished row when its retention runs out. Its ID can be reused right away, but
 * the row stays for a grace period, because a call that's in progress may still need to read it. A
 * call that finds its row missing anyway can't tell what happened, so it never starts over.
 */
import { HoldfastError } from '../model/errors.ts';
import { FLAG } from './job-rows.ts';
import { type JobRow, toKey } from './store/schema.ts';
import type { NewRow } from './store/statements.ts';

/** How long an expired row stays in the database before it's pruned. */
export const GRACE_MS = 60_000;
/** The columns that tell a waiting caller how its job ended. */
export const OUTCOME = [
  'state',
  'result',
  'error',
  'coalesced_into',
  'coalesced_enqueue_id',
] as const;

/** Identifies one job. The row's key isn't enough, because a later job can have the same ID. */
export type JobIdentity = Pick<JobRow, 'key' | 'enqueue_id'>;

/** Returns a key that's unique to this job, even if its ID gets reused. */
export function toRetiredKey({ key, enqueue_id }: JobIdentity): string {
  return toKey(key, enqueue_id ?? '');
}

/**
 * Returns the row that stands in for an expired job whose ID is about to be reused. Its `result` holds the job's `OUTCOME` columns
 * as JSON, for any callers that are still waiting. It's also flagged, in case the job hadn't passed its ordering key on yet.
 */
export function toRetired(row: JobRow): NewRow<JobRow> {
  return {
    key: toRetiredKey(row),
    namespace: row.namespace,
    name: row.name,
    id: row.id,
    state: 'retired',
    result: JSON.stringify(row, [...OUTCOME]),
    large_result: row.large_result ?? null,
    due_at: row.due_at,
    enqueued_at: row.enqueued_at,
    updated_at: row.updated_at,
    retention_ms: row.retention_ms,
    expires_at: row.expires_at,
    commits: 0,
    attempts: 0,
    failures: 0,
    crashes: 0,
    ...(row.ordering_hash !== null && { ordering_hash: row.ordering_hash, ...FLAG }),
  };
}

/** `what` names a job, an effect, or an idempotency key at the start of the message. */
export function missingRowError(what: string): HoldfastError {
  const text = `${what} is no longer in the database, so Holdfast can't tell how it ended. Either it finished and was pruned, or the database lost it. Check before you try again, and consider a longer \`retention\`.`;
  return new HoldfastError('not-found', text, { outcome: 'unknown' });
}
