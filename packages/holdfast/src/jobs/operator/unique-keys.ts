/** Gives a retried job its unique key back, unless another job has taken the key in the meantime. */
import type { Limits } from '../host.ts';
import { changeJob, type JobChange, toRetried } from '../job-rows.ts';
import { hashUniqueKey } from '../ordering/options.ts';
import type { JobRow } from '../store/schema.ts';
import { type Condition, select, type Where } from '../store/statements.ts';
import type { Tables } from '../store/tables.ts';
import { selectKeyHolders } from '../unique-keys.ts';

/** Matches the jobs that have a unique key. */
export const ANY_KEY: Condition<string> = { atLeast: '' };

export const RETRY_COLUMNS = [
  'key',
  'name',
  'state',
  'attempt_id',
  'updated_at',
  'ordering_hash',
  'has_key',
  'unique_key',
  'unique_hash',
] as const;
type RetriedJob = Pick<JobRow, (typeof RETRY_COLUMNS)[number]>;

/** Returns the change that retries a job, or the ID of the job that has its unique key. */
export async function prepareRetry(
  tables: Tables,
  row: RetriedJob,
  limits: Limits,
): Promise<{ readonly change: JobChange } | { readonly holderId: string }> {
  const change = toRetried(tables, row);
  if (row.unique_key === null || row.unique_hash !== null) return { change };
  const unique_hash = hashUniqueKey(tables, row.name, row.unique_key);
  const [[holder]] = await tables.run([selectKeyHolders([unique_hash])], limits);
  if (holder && holder.key !== row.key) return { holderId: holder.id };
  return { change: { ...change, unique_hash } };
}

/**
 * Retries jobs that have a unique key, and returns how many it retried. Each one needs its own
 * statement, because one taken key would make a bulk update fail.
 */
export async function retryEach(
  tables: Tables,
  rows: readonly RetriedJob[],
  limits: Limits,
): Promise<number> {
  let total = 0;
  for (const row of rows) {
    const retry = await prepareRetry(tables, row, limits);
    if ('change' in retry && (await changeJob(tables, { row, ...retry }, limits))) total++;
  }
  return total;
}

/** Like `retryEach`, for the jobs that match. If several share a key, the newest one is retried, since it has the latest payload. */
export async function retryUniqueJobs(
  tables: Tables,
  where: Where<JobRow>,
  limits: Limits,
): Promise<number> {
  const columns = [...RETRY_COLUMNS, 'enqueued_at'] as const;
  const read = select('jobs', { columns, where: { ...where, unique_key: ANY_KEY } });
  const [rows] = await tables.run([read], limits);
  return await retryEach(
    tables,
    rows.sort((a, b) => b.enqueued_at - a.enqueued_at),
    limits,
  );
}
