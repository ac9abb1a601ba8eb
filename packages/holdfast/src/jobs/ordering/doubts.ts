/**
 * Keeps later jobs from overtaking an effect whose outcome is unknown. This asks the effects table, because a job's last error
 * doesn't always tell: the attempt may have timed out or crashed mid-call, or the handler may have thrown its own error.
 */
import { findState } from '../effects/rules.ts';
import type { Limits } from '../host.ts';
import type { JobChange } from '../job-rows.ts';
import type { EffectRow, JobRow } from '../store/schema.ts';
import { select } from '../store/statements.ts';
import type { Tables } from '../store/tables.ts';

type Job = Pick<JobRow, 'name' | 'id'>;
type OpenCall = Pick<EffectRow, (typeof COLUMNS)[number]>;

const COLUMNS = ['id', 'state', 'calls', 'error', 'deadline_at', 'has_unseen_response'] as const;

/**
 * Marks a job that's about to fail as in doubt instead, if it has an ordering key and a call without a response. A job with `atMostOnce` still
 * fails, because resuming it would run its handler again.
 */
export async function holdIfInDoubt(
  tables: Tables,
  { row, change }: { row: Job & Pick<JobRow, 'ordering_hash' | 'at_most_once'>; change: JobChange },
  limits: Limits,
): Promise<JobChange> {
  if (change.state !== 'failed' || row.ordering_hash === null || row.at_most_once) return change;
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
