/** Helpers for the cases about delays, ordering keys, and coalescing. */
import type { EnqueueOptions } from '../../../packages/holdfast/src/jobs/calls.ts';
import type { JobRow } from '../../../packages/holdfast/src/jobs/store/schema.ts';
import { select } from '../../../packages/holdfast/src/jobs/store/statements.ts';
import type { Replica } from './replica.ts';
import { JOB, Stop, until } from './scene.ts';

export const KEY = { orderingKey: 'account/1' } as const;
export const HOUR_MS = 3_600_000;

/** These patterns match the dispatcher's statements. */
export const READ_DELAYED = /"columns":\["key","due_at"/;
export const RELEASE = /"where":\{"key":\[[^\]]*\],"state":"delayed"/;
export const CLAIM = /"set":\{"check_at":\d+,"check_id":"/;
export const GRANT = /"set":\{"state":"waiting","has_key":true/;
export const CLEAR = /"set":\{"check_at":null,"check_id":null\}/;

export function keyed(ids: Iterable<string>, options: EnqueueOptions = KEY): EnqueueOptions[] {
  return [...ids].map((id) => ({ id, ...options }));
}

export async function readRow({ tables }: Replica, id: string): Promise<JobRow> {
  return (await tables.read('jobs', tables.keyOfJob(JOB, id), {}))!;
}

/**
 * Waits until no job is due for a dispatcher check within the next minute. A job that's still
 * queued after that is really blocked.
 */
export async function untilDispatched({ tables }: Replica): Promise<void> {
  const where = {
    namespace: tables.namespace,
    name: JOB,
    check_at: { atMost: tables.now() + 60_000 },
  };
  const read = select('jobs', { columns: ['key'], where, limit: 1 });
  await until('the dispatcher', async () => (await tables.run([read], {}))[0].length === 0);
}

/**
 * Whether the job is still waiting for its ordering key once the dispatchers have nothing left to
 * do.
 */
export async function isBlocked(replica: Replica, id: string): Promise<boolean> {
  await untilDispatched(replica);
  return (await readRow(replica, id)).state === 'queued';
}

/**
 * Holds back the next matching statement. `resume` sends it, and resolves when the database has
 * responded.
 */
export function holdNext(
  replica: Replica,
  pattern: RegExp,
): { readonly reached: Promise<void>; resume(): Promise<void> } {
  const stop = new Stop();
  const sent = replica.once(pattern, (send) => stop.wait().then(send));
  return {
    reached: stop.reached,
    resume() {
      stop.release();
      return sent;
    },
  };
}

/**
 * Skews the clock that the replica uses to decide which jobs are due, no matter how often it reads
 * the database's clock. Leases aren't affected, because a replica whose clock is ahead would prune
 * other cases' workers.
 */
export async function skewEstimate(replica: Replica, skewMs: number): Promise<void> {
  // A replica only knows its tables after it has sent a statement.
  await replica.holdfast.jobs.get(JOB, 'any');
  replica.tables.calendarNow = () => replica.tables.now() + skewMs;
}
