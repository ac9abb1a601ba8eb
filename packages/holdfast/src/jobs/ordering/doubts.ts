/**
 * Keeps later jobs from overtaking an effect whose outcome is unknown. This asks the effects table, because a job's last error
 * doesn't always tell: the attempt may have timed out or crashed mid-call, or the handler may have thrown its own error.
 */
import { findState } from '../effects/rules.ts';
import type { Limits } from '../host.ts';
import { isFailing, type JobChange } from '../job-rows.ts';
import type { EffectRow, JobRow } from '../store/schema.ts';
import { select } from '../store/statements.ts';
import type { Tables } from '../store/tables.ts';

type Job = Pick<JobRow, 'name' | 'id'>;
type OpenCall = Pick<EffectRow, (typeof COLUMNS)[number]>;

const COLUMNS = [
  'id',
  'state',
  'calls',
  'error',
  'deadline_at',
  'has_unseen_response',
  'retryable_until',
] as const;
/** The columns that `holdIfInDoubt` needs. */
export const DOUBT_COLUMNS = [
  'name',
  'id',
  'ordering_hash',
  'unique_hash',
  'at_most_once',
  'has_failure_handler',
  'failure_handler',
] as const;

/**
 * Keeps a job from failing while one of its external calls has no response, by marking the job as
 * in doubt instead. This only applies if the failure would start something else: the next job with
 * the same ordering key or unique key, or `onFailure`. A job with `atMostOnce` still fails, because
 * resuming it would run its handler again.
 */
export async function holdIfInDoubt(
  tables: Tables,
  { row, change }: { row: Pick<JobRow, (typeof DOUBT_COLUMNS)[number]>; change: JobChange },
  limits: Limits,
): Promise<JobChange> {
  if (change.state !== 'failed' || row.at_most_once || isFailing(row)) return change;
  if (!row.ordering_hash && !row.unique_hash && !row.has_failure_handler) return change;
  const [call] = await findOpenCalls(tables, row, limits);
  if (!call) return change;
  return { ...change, state: 'in-doubt', effect_id: call.id, due_at: tables.calendarNow() };
}

/** A first call that hasn't timed out yet doesn't count as in doubt. */
export async function hasDoubt(tables: Tables, job: Job, limits: Limits): Promise<boolean> {
  return (await findOpenCalls(tables, job, limits)).some(
    (call) => call.calls > 1 || findState(call, tables.now()) !== 'calling',
  );
}

/** Returns the job's calls that don't have a response. */
export async function findOpenCalls(tables: Tables, job: Job, limits: Limits): Promise<OpenCall[]> {
  const { namespace } = tables;
  const where = {
    expires_at: null,
    namespace,
    state: 'called',
    job_name: job.name,
    job_id: job.id,
  } as const;
  const [calls] = await tables.run([select('effects', { columns: COLUMNS, where })], limits);
  return calls;
}
