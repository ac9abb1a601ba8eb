/**
 * Allows one unfinished job per unique key. A unique index on `unique_hash` enforces that, and the write that ends a job clears
 * the hash. The reads here find out which job has a key.
 */
import type { Limits } from './host.ts';
import { newJob } from './job-rows.ts';
import type { JobIdentity } from './retention.ts';
import type { JobRow } from './store/schema.ts';
import {
  insert,
  type NewRow,
  type Selection,
  type Statement,
  type Steps,
  select,
} from './store/statements.ts';
import { inBatches, type Tables } from './store/tables.ts';

/** For each job that wasn't stored, the job that already has its ID or its unique key. The map's keys are row keys. */
export type Duplicates = Map<string, ExistingJob>;

type ExistingJob = JobIdentity & Pick<JobRow, 'id'>;
type NewJob = NewRow<JobRow> & JobIdentity & Pick<JobRow, 'payload_hash'>;
type KeyHolder = ExistingJob & Pick<JobRow, 'unique_hash'>;

/** Selects the unfinished jobs that have these unique keys. */
export function selectKeyHolders(
  unique_hash: readonly string[],
  options: Pick<Selection, 'isNewest' | 'isConfirmed'> = {},
): Statement<KeyHolder[]> {
  const columns = ['key', 'id', 'enqueue_id', 'unique_hash'] as const;
  return select('jobs', { columns, where: { unique_hash }, ...options });
}

/** Finds the other jobs that have these jobs' unique keys. With `looksOutside`, that includes jobs that are newer than the transaction's snapshot. */
export function* findKeyHolders(
  rows: readonly NewJob[],
  {
    isNewest,
    looksOutside,
  }: { readonly isNewest: boolean; readonly looksOutside: boolean | undefined },
): Steps<Duplicates> {
  const holders = new Map<string | null | undefined, KeyHolder>();
  for (const hashes of inBatches(rows.flatMap((row) => row.unique_hash ?? []))) {
    for (const job of (yield selectKeyHolders(hashes, { isNewest })) as KeyHolder[])
      holders.set(job.unique_hash, job);
    const free = hashes.filter((hash) => !holders.has(hash));
    if (!looksOutside || free.length === 0) continue;
    for (const job of yield* findNewerHolders(free)) holders.set(job.unique_hash, job);
  }
  const duplicates: Duplicates = new Map();
  for (const { key, unique_hash } of rows) {
    const holder = holders.get(unique_hash);
    // If the holder has this job's own ID, it was inserted just now, possibly by this call. We
    // leave it for `compareIds` to sort out.
    if (holder && holder.key !== key) duplicates.set(key, holder);
  }
  return duplicates;
}

/**
 * Finds the holders of these unique keys that were committed after the transaction's snapshot. Jobs
 * that the transaction can see are left out, because it may have just ended one of them, and from
 * outside, that job would still appear to have its key.
 */
function* findNewerHolders(hashes: readonly string[]): Steps<KeyHolder[]> {
  const committed = (yield selectKeyHolders(hashes, { isConfirmed: true })) as KeyHolder[];
  if (committed.length === 0) return [];
  const where = { key: committed.map(({ key }) => key) };
  const visible = (yield select('jobs', { columns: ['key', 'enqueue_id'], where })) as KeyHolder[];
  const isVisible = (job: KeyHolder) =>
    visible.some(({ key, enqueue_id }) => key === job.key && enqueue_id === job.enqueue_id);
  return committed.filter((job) => !isVisible(job));
}

/**
 * An insert that got no response may still reach the database later. If we've since found that
 * another job has the same unique key, that late insert could create a job that the caller was told
 * doesn't exist. To block it, we store a skipped job with the same ID. If the late insert gets
 * there first, the job does exist, so we remove it from `duplicates`.
 */
export async function blockLateInserts(
  tables: Tables,
  { rows, duplicates }: { readonly rows: readonly NewJob[]; readonly duplicates: Duplicates },
  limits: Limits,
): Promise<void> {
  for (const row of rows) {
    const holder = duplicates.get(row.key);
    if (!holder || holder.key === row.key) continue;
    const skipped = {
      ...newJob(tables, row),
      state: 'skipped',
      enqueue_id: row.enqueue_id,
      payload_hash: row.payload_hash,
      unique_key: row.unique_key!,
      coalesced_into: holder.id,
      coalesced_enqueue_id: holder.enqueue_id,
      expires_at: tables.now() + row.retention_ms,
    } as const;
    await tables.run([insert('jobs', [skipped])], limits);
    const stored = await tables.readConfirmed('jobs', row.key, limits);
    if (stored?.enqueue_id === row.enqueue_id && stored.coalesced_into !== holder.id)
      duplicates.delete(row.key);
  }
}

/** Whether `blockLateInserts` stored this row. It isn't a real job, so it must not keep a later call from using its ID. */
export function isPlaceholder(row: Pick<JobRow, 'coalesced_into' | 'ordering_hash'>): boolean {
  return row.coalesced_into !== null && row.ordering_hash === null;
}
