/**
 * A scheduled run is a job named after its schedule. Its ID is the scheduled time as an ISO string,
 * so IDs sort chronologically.
 */
import { ACTIVE, newJob } from '../job-rows.ts';
import type { JobRow } from '../store/schema.ts';
import { type NewRow, remove, select, type Where } from '../store/statements.ts';
import { inBatches, type Tables } from '../store/tables.ts';

export function newRun(tables: Tables, name: string, atMs: number): NewRow<JobRow> {
  const job = newJob(tables, { name, id: new Date(atMs).toISOString() });
  return { ...job, scheduled_at: atMs, due_at: Math.min(atMs, job.due_at) };
}

export function runsOf(
  { namespace }: Tables,
  name: string,
  state: readonly JobRow['state'][],
): Where<JobRow> {
  return { state, namespace, name, scheduled_at: { atLeast: 0 } };
}

/**
 * Keeps the most recent runs and the last successful one. Failed runs are counted separately, so
 * that later successes don't push them out.
 */
export async function trimHistory(tables: Tables, name: string, historyMax: number): Promise<void> {
  const others = ['completed', 'cancelled', 'skipped'] as const;
  const histories = [
    // Count unfinished runs too, because nothing trims the history when they finish.
    { counted: [...others, ...ACTIVE], removable: others },
    { counted: ['failed'], removable: ['failed'] },
  ] as const;
  for (const { counted, removable } of histories) {
    const where = runsOf(tables, name, counted);
    const [runs] = await tables.send([
      select('jobs', { columns: ['key', 'state'], where, orderBy: ['id'], isDescending: true }),
    ]);
    const lastCompleted = runs.find((run) => run.state === 'completed');
    const old = runs.slice(historyMax).filter((run) => run !== lastCompleted);
    for (const key of inBatches(old.map((run) => run.key)))
      await tables.send([remove('jobs', { where: { key, state: removable } })]);
  }
}
