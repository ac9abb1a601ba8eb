/** Cancels jobs without letting the next one with the same ordering key start too early. */
import { withOutcome } from '../../model/errors.ts';
import { ATTEMPT_COLUMNS, type AttemptRow, closeAttempt } from '../history.ts';
import type { Limits } from '../host.ts';
import {
  changeJob,
  eraseIfAsked,
  FLAG,
  holdsKey,
  isFailing,
  type JobChange,
  toCancelled,
} from '../job-rows.ts';
import type { JobRow } from '../store/schema.ts';
import { type Change, NEXT_TICKET, union, update } from '../store/statements.ts';
import { BATCH_ROWS, type Tables } from '../store/tables.ts';
import { findOpenCalls, hasDoubt } from './doubts.ts';
import { firstInLine, whereHolder } from './lookups.ts';

export const QUEUED_COLUMNS = [
  'key',
  'attempts',
  'retention_ms',
  'updated_at',
  'erases_payload',
] as const;
const COLUMNS = [
  ...ATTEMPT_COLUMNS,
  'key',
  'retention_ms',
  'updated_at',
  'name',
  'id',
  'state',
  'attempt_id',
  'worker',
  'ordering_hash',
  'has_key',
  'ticket',
] as const;

type FrontJob = Pick<JobRow, (typeof COLUMNS)[number]>;
type QueuedJob = Pick<JobRow, (typeof QUEUED_COLUMNS)[number]>;

/**
 * Returns the change that cancels a job. A running job doesn't stop right away, so its ordering key
 * isn't passed on until its worker's current lease would expire and its external calls have timed
 * out. If the job stops sooner, its worker releases the key then.
 */
export async function prepareCancel(
  tables: Tables,
  row: AttemptRow &
    Pick<JobRow, 'name' | 'id' | 'state' | 'worker' | 'ordering_hash' | 'retention_ms'>,
  limits: Limits,
): Promise<JobChange> {
  const cancelled = { ...toCancelled(tables, row), ...eraseIfAsked(row) };
  if (row.state !== 'running') return cancelled;
  const change = closeAttempt(tables, { row, change: cancelled }, { outcome: 'cancelled' });
  if (row.ordering_hash === null) return change;
  const lease = await tables.read('workers', row.worker!, limits);
  const calls = (await findOpenCalls(tables, row, limits)).filter(({ error }) => error === null);
  const check_at = Math.max(lease?.expires_at ?? 0, ...calls.map((call) => call.deadline_at));
  return { ...change, check_at };
}

/**
 * If the job was cancelled during this attempt, lets a dispatcher pass its ordering key on, and
 * returns true. Only call this after the attempt's handler and its external calls have finished.
 */
export async function releaseKeyIfCancelled(
  tables: Tables,
  { key, attempt_id }: Pick<JobRow, 'key' | 'attempt_id'>,
): Promise<boolean> {
  const where = { key, attempt_id, state: 'cancelled' } as const;
  const [count] = await tables.send([update('jobs', { where, set: FLAG })]);
  return count === 1;
}

/**
 * Cancels all the jobs that have one ordering key, and returns how many there were. If the key's holder was one of them, this
 * also returns its row as it was before.
 *
 * It cancels the holder last, or each job would get the key and start just before it's cancelled. Jobs that are enqueued during
 * the call are usually left alone, so that a busy producer can't keep it from finishing.
 */
export async function cancelByKey(
  tables: Tables,
  hash: string,
  limits: Limits,
): Promise<{ readonly count: number; readonly holder?: FrontJob }> {
  let [ownTicket] = await tables.run([NEXT_TICKET], limits);
  let total = 0;
  // An update that was retried can report no changes even though its first attempt made some.
  let mayHaveChanged = false;
  try {
    for (;;) {
      // Use `<`, because on SQLite and MongoDB, a later job may get the same ticket as this call.
      const jobs = (await readFront(tables, hash, limits)).filter(
        ({ ticket }) => ticket! < ownTicket,
      );
      const queued = jobs.filter(isInLine);
      if (queued.length > 0) {
        total += await endQueuedJobs(tables, queued, { set: { state: 'cancelled' }, limits });
        mayHaveChanged = true;
        continue;
      }
      const holder = jobs.find(holdsKey);
      // A job that has given up can't be cancelled any longer, and its `onFailure` still has to run.
      if (!holder || isFailing(holder)) return { count: total };
      // Only an operator may decide that later jobs can overtake an effect that's in doubt.
      if (holder.state === 'in-doubt' || (await hasDoubt(tables, holder, limits)))
        return { count: total };
      const change = await prepareCancel(tables, holder, limits);
      if (await changeJob(tables, { row: holder, change }, limits))
        return { count: total + 1, holder };
      mayHaveChanged = true;
      // Take a new ticket, so we also cancel any job that the holder's last commit enqueued.
      [ownTicket] = await tables.run([NEXT_TICKET], limits);
    }
  } catch (error) {
    throw mayHaveChanged ? withOutcome(error, 'unknown') : error;
  }
}

/**
 * Reads the job that holds an ordering key, and the jobs that are next in line for it. They come
 * from one snapshot, because separate reads could miss a job that gets the key in between.
 */
async function readFront(tables: Tables, hash: string, limits: Limits): Promise<FrontJob[]> {
  const parts = [
    firstInLine(hash, 'queued', BATCH_ROWS / 2),
    firstInLine(hash, 'delayed', BATCH_ROWS / 2),
    { where: whereHolder(hash) },
  ];
  const [jobs] = await tables.run([union('jobs', COLUMNS, parts)], limits);
  return jobs;
}

/**
 * Whether the job is still waiting for its ordering key. A snoozed job is `delayed` too, but it
 * already holds the key.
 */
function isInLine({ state, has_key }: Pick<JobRow, 'state' | 'has_key'>): boolean {
  return state === 'queued' || (state === 'delayed' && !has_key);
}

/**
 * Cancels or skips the given jobs if they're still queued or delayed, and returns how many changed.
 * With `limit`, it leaves locked rows alone.
 */
export async function endQueuedJobs(
  tables: Tables,
  jobs: readonly QueuedJob[],
  { where, set, limits, ...target }: Partial<Change<JobRow>> & { readonly limits: Limits },
): Promise<number> {
  if (jobs.length === 0) return 0;
  const nowMs = tables.now();
  const unchanged = {
    state: ['queued', 'delayed'],
    // A delayed copy of this statement must not undo an operator's retry.
    updated_at: { atMost: Math.max(...jobs.map((job) => job.updated_at)) },
  } as const;
  const groups = new Map<string, QueuedJob[]>();
  for (const job of jobs) {
    const options = `${job.retention_ms} ${job.erases_payload}`;
    groups.set(options, [...(groups.get(options) ?? []), job]);
  }
  const updates = [...groups.values()].map((group) => {
    const [first] = group as [QueuedJob];
    const ended = { ...FLAG, unique_hash: null, ...eraseIfAsked(first) };
    return update('jobs', {
      ...target,
      where: { key: group.map((job) => job.key), ...unchanged, ...where },
      set: { ...set, ...ended, updated_at: nowMs, expires_at: nowMs + first.retention_ms },
    });
  });
  return (await tables.run(updates, limits)).reduce((sum, count) => sum + count, 0);
}
