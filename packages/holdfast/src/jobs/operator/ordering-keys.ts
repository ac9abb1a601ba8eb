/** Tells operators which job holds an ordering key, and how many jobs are waiting for it. */
import { type JobDetails, WAITING_FOR_KEY_MAX } from '../../model/work.ts';
import type { Limits } from '../host.ts';
import { holdsKey } from '../job-rows.ts';
import { firstInLine, whereHolder } from '../ordering/lookups.ts';
import type { JobRow } from '../store/schema.ts';
import { union } from '../store/statements.ts';
import type { Tables } from '../store/tables.ts';
import { reportState } from './reports.ts';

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
