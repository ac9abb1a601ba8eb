/**
 * Resumes jobs that would otherwise be stuck, either because their worker died or because their
 * in-doubt effect has since been resolved.
 */
import { resumeJobs } from '../effects/table.ts';
import { closeAttempt } from '../history.ts';
import {
  afterCrash,
  attemptTag,
  CANNOT_EVICT,
  type SeenJob,
  toResumed,
  updateJob,
} from '../job-rows.ts';
import { holdIfInDoubt } from '../ordering/doubts.ts';
import { evict, select, update } from '../store/statements.ts';
import { BATCH_ROWS, type Tables } from '../store/tables.ts';
import { logEnding, TAKEN_COLUMNS } from './endings.ts';

const LOST_COLUMNS = TAKEN_COLUMNS.filter((name) => name !== 'payload' && name !== 'checkpoint');
const CHECK_IN_DOUBT_EVERY_MS = 30_000;
const NO_WORKER = '00000000-0000-0000-0000-000000000000';

/**
 * Records a crash for each job that a dead worker was running, which makes the job due again. We
 * terminate the worker's transaction first, since a frozen worker may still have the row locked. If
 * this fails, the next poll retries.
 */
export async function takeOver(
  tables: Tables,
  { names, deadWorkers }: { names: readonly string[]; deadWorkers: readonly string[] },
): Promise<void> {
  const { namespace, host } = tables;
  const where = { state: 'running', namespace, name: names, worker: deadWorkers } as const;
  const [rows] = await tables.send([
    select('jobs', { columns: LOST_COLUMNS, where, limit: BATCH_ROWS }),
  ]);
  const release = async (row: (typeof rows)[number]): Promise<void> => {
    const [mayEvict] = await tables.send([evict(attemptTag(row))]);
    if (!mayEvict)
      host.log('error', `The "${row.name}" job "${row.id}" may be blocked. ${CANNOT_EVICT}`, {
        job: row.name,
        worker: host.holder,
      });
    const error = `${row.holder} stopped renewing its lease. It crashed, was paused, had its event loop blocked, or can't reach the database.`;
    const crashed = afterCrash(row);
    if (crashed.state === 'failed') await detachFromWorker(tables, row);
    const next = await holdIfInDoubt(tables, { row, change: crashed }, {});
    const change = closeAttempt(tables, { row, change: next }, { outcome: 'crash', error });
    const [count] = await tables.send([updateJob(tables, row, change)]);
    if (count === 1) logEnding(tables, { row, change }, { kind: 'crash', error });
  };
  await Promise.allSettled(rows.map(release));
}

/**
 * Keeps a worker that was only paused from starting another effect. Without this, it could start
 * one after we've looked for open calls, but before the job fails. The job stays `running` on a
 * worker that doesn't exist, so if we crash now, another worker takes it over.
 */
async function detachFromWorker(tables: Tables, { key, attempt_id }: SeenJob): Promise<void> {
  const where = { key, state: 'running', attempt_id } as const;
  await tables.send([update('jobs', { where, set: { worker: NO_WORKER } })]);
}

/**
 * Resumes in-doubt jobs whose effects have been resolved. The process that resolves an effect does
 * this too, but it could crash first.
 */
export async function checkInDoubt(tables: Tables, name: string): Promise<void> {
  const due = {
    state: 'in-doubt',
    namespace: tables.namespace,
    name,
    due_at: { atMost: tables.calendarNow() },
  } as const;
  const columns = ['key', 'effect_id'] as const;
  const [jobs] = await tables.send([
    select('jobs', { columns, where: due, orderBy: ['due_at'], limit: BATCH_ROWS }),
  ]);
  if (jobs.length === 0) return;
  // Postpone the next check before reading the effects. This update locks the jobs' rows, and a
  // process that resolves an effect skips locked rows, so we have to see its resolution ourselves.
  const due_at = tables.calendarNow() + CHECK_IN_DOUBT_EVERY_MS;
  const checked = { key: jobs.map((job) => job.key), state: due.state, due_at: due.due_at };
  await tables.send([update('jobs', { where: checked, set: { due_at } })]);
  const key = jobs.map(({ effect_id }) => tables.keyOf(effect_id!));
  const [effects] = await tables.send([
    select('effects', { columns: ['id'], where: { key, state: 'called' } }),
  ]);
  const doubts = new Set(effects.map(({ id }) => id));
  const decided = jobs.filter((job) => !doubts.has(job.effect_id!));
  if (decided.length === 0) return;
  const where = { key: decided.map((job) => job.key), state: due.state, due_at };
  await tables.send([update('jobs', { where, set: toResumed(tables) })]);
}

/**
 * Handles a race: an operator who reopened the effect just before its job was cancelled wouldn't
 * have found a job to resume.
 */
export async function checkAbandoned(tables: Tables, effectId: string): Promise<void> {
  try {
    const effect = await tables.read('effects', tables.keyOf(effectId), {});
    if (effect && effect.state !== 'abandoned') await resumeJobs(tables, effect);
  } catch {
    // Ignore the error. The unfinished effect is reported to operators, who can retry the job.
  }
}
