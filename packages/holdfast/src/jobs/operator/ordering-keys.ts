/** Tells operators which job holds an ordering key and how many are waiting for it, and retries failed jobs in order. */
import { type JobDetails, WAITING_FOR_KEY_MAX } from '../../model/jobs.ts';
import type { Limits } from '../host.ts';
import { ANY_HASH, holdsKey, toRequeued } from '../job-rows.ts';
import { comparePlaces, firstInLine, KEYS_PER_READ, whereHolder } from '../ordering/lookups.ts';
import type { JobRow } from '../store/schema.ts';
import { select, union, update, type Where } from '../store/statements.ts';
import { inBatches, type Tables } from '../store/tables.ts';
import { reportState } from './reports.ts';

const PLACE = ['key', 'ordering_hash', 'ticket', 'position'] as const;

/** Doesn't query the database if the job has no ordering key. */
export async function readKeyStatus(
  tables: Tables,
  { ordering_hash: hash }: Pick<JobRow, 'ordering_hash'>,
  limits: Limits,
): Promise<Pick<JobDetails, 'keyHolder' | 'waitingForKey'>> {
  if (hash === null) return { keyHolder: undefined, waitingForKey: undefined };
  const parts = [{ where: whereHolder(hash) }, firstInLine(hash, 'queued', WAITING_FOR_KEY_MAX)];
  const [jobs] = await tables.run([union('jobs', ['id', 'state', 'has_key'], parts)], limits);
  const holder = jobs.find(holdsKey);
  // A job that was just retried can match both parts, because it keeps `has_key` until a dispatcher claims its flag.
  const waiting = new Set(jobs.filter(({ state }) => state === 'queued').map(({ id }) => id));
  return {
    keyHolder: holder && { id: holder.id, state: reportState(holder.state) },
    waitingForKey: Math.min(waiting.size, WAITING_FOR_KEY_MAX),
  };
}

/**
 * Puts the matching jobs that have an ordering key back in line, and returns how many there were. It leaves out a job if a later
 * one has completed or started, since the older job could overwrite its changes.
 */
export async function requeueInOrder(
  tables: Tables,
  where: Where<JobRow>,
  limits: Limits,
): Promise<number> {
  const [jobs] = await tables.run(
    [select('jobs', { columns: PLACE, where: { ...where, ordering_hash: ANY_HASH } })],
    limits,
  );
  let total = 0;
  // The first batch may start running before the next one is back in line.
  for (const batch of inBatches(jobs.sort(comparePlaces), KEYS_PER_READ)) {
    const hashes = [...new Set(batch.map((job) => job.ordering_hash!))];
    const parts = [
      { where: { ...whereHolder(hashes), check_at: null, attempts: { atLeast: 1 } } },
      ...hashes.map((hash) => ({ ...firstInLine(hash, 'completed', 1), isDescending: true })),
    ];
    const [latest] = await tables.run([union('jobs', PLACE, parts)], limits);
    const isOvertaken = (job: (typeof batch)[number]) =>
      latest.some(
        (other) => other.ordering_hash === job.ordering_hash && comparePlaces(other, job) > 0,
      );
    const key = batch.filter((job) => !isOvertaken(job)).map((job) => job.key);
    if (key.length === 0) continue;
    const requeue = update('jobs', { where: { ...where, key }, set: toRequeued(tables) });
    total += (await tables.run([requeue], limits))[0];
  }
  return total;
}
