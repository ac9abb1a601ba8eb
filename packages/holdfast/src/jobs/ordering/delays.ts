/** Releases delayed jobs when they're due. */
import { FLAG, type JobChange } from '../job-rows.ts';
import { READ_TIME, select, update } from '../store/statements.ts';
import { BATCH_ROWS, type Tables } from '../store/tables.ts';

/** Jobs that are due within this time get a timer. Later ones are left to the worker's next poll. */
export const LOOKAHEAD_MS = 1_000;

const COLUMNS = ['key', 'due_at', 'ordering_hash', 'has_key'] as const;

export interface Released {
  /** How many jobs can be taken now, and how many still need their ordering key. */
  readonly waiting: number;
  readonly queued: number;
  /** How long until the next job is due, if that's within `LOOKAHEAD_MS`. */
  readonly nextInMs: number | undefined;
}

/** Releases one batch. It reads the database's clock rather than using our estimate, so a job is never released early. */
export async function releaseDueJobs(tables: Tables, name: string): Promise<Released> {
  const soon = {
    state: 'delayed',
    namespace: tables.namespace,
    name,
    due_at: { atMost: tables.calendarNow() + LOOKAHEAD_MS },
  } as const;
  const [databaseMs, jobs] = await tables.send([
    READ_TIME,
    select('jobs', { columns: COLUMNS, where: soon, orderBy: ['due_at'], limit: BATCH_ROWS }),
  ]);
  const nowMs = tables.toCalendar(databaseMs);
  const due = jobs.filter(({ due_at }) => due_at <= nowMs);
  // By the time this update reaches the database, a job may have been released, gotten its key, and
  // snoozed, which makes it `delayed` again. Comparing `has_key` leaves such a job alone.
  const release = async (chosen: typeof jobs, has_key: true | null, change: JobChange) => {
    if (chosen.length === 0) return 0;
    const key = chosen.map((job) => job.key);
    const where = { key, state: 'delayed', has_key, due_at: { atMost: nowMs } } as const;
    const set = { ...change, updated_at: tables.now() };
    const [count] = await tables.send([update('jobs', { where, set, limit: key.length })]);
    return count;
  };
  const keyless = due.filter((job) => job.ordering_hash === null);
  const holders = due.filter((job) => job.has_key);
  const inLine = due.filter((job) => job.ordering_hash !== null && !job.has_key);
  const waiting =
    (await release(keyless, null, { state: 'waiting' })) +
    (await release(holders, true, { state: 'waiting' }));
  const queued = await release(inLine, null, { state: 'queued', ...FLAG });
  const next = jobs.find(({ due_at }) => due_at > nowMs);
  if (next) return { waiting, queued, nextInMs: next.due_at - nowMs };
  return { waiting, queued, nextInMs: jobs.length === BATCH_ROWS ? 0 : undefined };
}
