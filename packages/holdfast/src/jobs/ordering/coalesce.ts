/**
 * Lets a job absorb the identical jobs behind it, right before its handler starts. The handler then sees every change that
 * those jobs were enqueued for.
 */
import type { FencedAttempt } from '../effects/request.ts';
import type { JobRow } from '../store/schema.ts';
import { union } from '../store/statements.ts';
import { BATCH_ROWS, type Tables } from '../store/tables.ts';
import { endQueuedJobs, QUEUED_COLUMNS } from './cancel.ts';
import { comparePlaces, firstInLine } from './lookups.ts';

interface Holder extends Pick<FencedAttempt, 'selectState'> {
  readonly row: Pick<JobRow, 'id' | 'enqueue_id' | 'attempts' | 'ordering_hash' | 'payload_hash'>;
}

const COLUMNS = [...QUEUED_COLUMNS, 'ticket', 'position', 'payload_hash'] as const;

/** Never throws. If something fails, the remaining jobs just run on their own. */
export async function coalesce(tables: Tables, holder: Holder, signal: AbortSignal): Promise<void> {
  // Only a first attempt may absorb other jobs. A later one may resume from a checkpoint, so it
  // could miss a change that those jobs were enqueued for.
  if (holder.row.ordering_hash === null || holder.row.attempts > 1) return;
  try {
    while ((await absorbBatch(tables, holder, signal)) === BATCH_ROWS);
  } catch {
    // Coalescing is optional, so ignore the error. The attempt will notice any outage itself.
  }
}

async function absorbBatch(tables: Tables, holder: Holder, signal: AbortSignal): Promise<number> {
  const { id, enqueue_id, ordering_hash, payload_hash } = holder.row;
  const parts = (['queued', 'delayed'] as const).map((state) =>
    firstInLine(ordering_hash!, state, BATCH_ROWS),
  );
  // We read the jobs in line first, and then check that this attempt still owns its job. If it
  // does, the job's handler can't have started before the jobs that we read were committed.
  const [found, [own]] = await tables.send([union('jobs', COLUMNS, parts), holder.selectState()], {
    signal,
  });
  if (own?.state !== 'running') return 0;
  const next = found.sort(comparePlaces).slice(0, BATCH_ROWS);
  const firstOther = next.findIndex((job) => job.attempts > 0 || job.payload_hash !== payload_hash);
  return await endQueuedJobs(tables, firstOther < 0 ? next : next.slice(0, firstOther), {
    where: { attempts: 0 },
    limit: BATCH_ROWS,
    set: { state: 'skipped', coalesced_into: id, coalesced_enqueue_id: enqueue_id },
    limits: { signal },
  });
}
