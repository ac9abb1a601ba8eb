/** Tells operators which job holds an ordering key and how many are waiting for it, and retries failed jobs in order. */
import { type JobDetails, WAITING_FOR_KEY_MAX } from '../../model/jobs.ts';
import type { Limits } from '../host.ts';
import { holdsKey, toRequeued } from '../job-rows.ts';
import { comparePlaces, firstInLine, whereHolder } from '../ordering/lookups.ts';
import type { JobRow } from '../store/schema.ts';
import { select, union, update, type Where } from '../store/statements.ts';
import { inBatches, type Tables } from '../store/tables.ts';
import { reportState } from './reports.ts';
import { RETRY_COLUMNS, retryEach } from './unique-keys.ts';

type JobInLine = Pick<JobRow, 'ordering_hash' | 'ticket' | 'position'>;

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
  // Deduplicate by ID. A job that was just retried is queued but still has `has_key` set, so it
  // matches both parts of the query.
  const waiting = new Set(jobs.filter(({ state }) => state === 'queued').map(({ id }) => id));
  return {
    keyHolder: holder && { id: holder.id, state: reportState(holder.state) },
    waitingForKey: Math.min(waiting.size, WAITING_FOR_KEY_MAX),
  };
}

/**
 * Puts the matching jobs back in line, and returns how many there were. They must all have an
 * ordering key.
 *
 * Each statement changes at most one job per key, starting with the oldest. On MongoDB, the rows of
 * one update become visible one at a time, so a dispatcher could otherwise give the key to a later
 * job while an earlier one is still failed.
 */
export async function requeueInOrder(
  tables: Tables,
  where: Where<JobRow>,
  limits: Limits,
): Promise<number> {
  const columns = [...RETRY_COLUMNS, 'ticket', 'position'] as const;
  const [jobs] = await tables.run([select('jobs', { columns, where })], limits);
  let total = 0;
  for (const round of splitIntoRounds(jobs)) {
    const plain = round.filter((job) => job.unique_key === null);
    for (const key of inBatches(plain.map((job) => job.key))) {
      const requeue = update('jobs', { where: { ...where, key }, set: toRequeued(tables) });
      total += (await tables.run([requeue], limits))[0];
    }
    total += await retryEach(
      tables,
      round.filter((job) => job.unique_key !== null),
      limits,
    );
  }
  return total;
}

/** The first round has the oldest job of each ordering key, the second has the next oldest, and so on. */
function splitIntoRounds<Job extends JobInLine>(jobs: Job[]): Job[][] {
  const rounds: Job[][] = [];
  const counts = new Map<string | null, number>();
  for (const job of jobs.sort(comparePlaces)) {
    const { ordering_hash } = job;
    const round = counts.get(ordering_hash) ?? 0;
    counts.set(ordering_hash, round + 1);
    rounds[round] ??= [];
    rounds[round].push(job);
  }
  return rounds;
}
