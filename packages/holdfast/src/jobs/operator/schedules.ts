/**
 * Lets operators inspect and control database schedules. Each run is a job, so it has a job's
 * states.
 */
import { LATE_MS_MAX } from '../../client/schedule/expression.ts';
import { HoldfastError, withOutcome } from '../../model/errors.ts';
import type {
  DatabaseScheduleReport,
  DatabaseSchedules,
  DatabaseWaitOptions,
  ScheduledRunReport,
  TriggerOptions,
  TriggerResult,
} from '../../model/jobs.ts';
import { isResumable } from '../../model/jobs.ts';
import type { Limits } from '../host.ts';
import { listPolledTypes, selectLiveWorkers, UNFINISHED } from '../job-rows.ts';
import { parseLimits } from '../limits.ts';
import { findExtraMoment } from '../schedules/rules.ts';
import { newRun, runsOf } from '../schedules/run-rows.ts';
import type { JobRow, ScheduleRow } from '../store/schema.ts';
import {
  count,
  insert,
  remove,
  type Selection,
  type Statement,
  select,
  update,
} from '../store/statements.ts';
import { BATCH_ROWS, type Tables } from '../store/tables.ts';
import { resumeJob, retryFailed } from './jobs.ts';
import { cutPage, PAGE_OPTIONS, parsePage } from './pages.ts';
import { ALL_STATES, REPORT_COLUMNS, type ReportedRow, reportJob, sumByState } from './reports.ts';

const NOT_SKIPPED = ALL_STATES.filter((state) => state !== 'skipped');

export function operateSchedules(tables: Tables): DatabaseSchedules {
  async function setPause(
    name: string,
    paused_at: number | null,
    options: DatabaseWaitOptions,
  ): Promise<void> {
    const limits = parseLimits(options);
    // Checking the revision keeps a delayed copy of this statement from undoing a newer decision.
    const tryUpdate = async (): Promise<boolean> => {
      const { key, revision } = await readSchedule(tables, name, limits);
      const change = { where: { key, revision }, set: { paused_at, revision: revision + 1 } };
      return (await tables.run([update('schedules', change)], limits))[0] === 1;
    };
    let isDone = await tryUpdate();
    // An update that matched no row may have been the retry of one that succeeded.
    while (!isDone)
      isDone = await tryUpdate().catch((error) => Promise.reject(withOutcome(error, 'unknown')));
  }
  return {
    list: async (options = {}) => await listSchedules(tables, parseLimits(options)),
    async history(name, options = {}) {
      const limits = parseLimits(options, PAGE_OPTIONS);
      const { limit, after } = parsePage(options, ['string']);
      await readSchedule(tables, name, limits);
      const [found] = await tables.run(
        [selectNewest({ where: runsOf(tables, name, ALL_STATES), after, limit: limit + 1 })],
        limits,
      );
      const { rows, next } = cutPage(found, limit, (last) => [last.id]);
      return { items: await reportRuns(tables, rows, limits), next };
    },
    trigger: (name, options = {}) => trigger(tables, name, options),
    pause: (name, options = {}) => setPause(name, tables.now(), options),
    resume: (name, options = {}) => setPause(name, null, options),
    remove: async (name, options = {}) => await removeSchedule(tables, name, parseLimits(options)),
  };
}

export async function trigger(
  tables: Tables,
  name: string,
  options: TriggerOptions,
): Promise<TriggerResult> {
  const limits = parseLimits(options, { extra: 'boolean', includeOrdered: 'boolean' });
  const { extra, includeOrdered, ...waits } = options;
  await readSchedule(tables, name, limits);
  const [rows] = await tables.run(
    [selectNewest({ where: runsOf(tables, name, NOT_SKIPPED), limit: 1 })],
    limits,
  );
  const [run] = await reportRuns(tables, rows, limits);
  if (run && (extra ? UNFINISHED.includes(run.state) : isResumable(run))) {
    if (run.isAtMostOnce && run.attempts > 0 && ['failed', 'cancelled'].includes(run.state)) {
      const text = `The last run uses atMostOnce and has already started. If it's safe to run twice, retry the "${name}" job "${run.id}" with \`force\`.`;
      throw new HoldfastError('conflict', text);
    }
    if (run.state !== 'completed') await resumeJob(tables, run, waits);
    const parent = { name, id: run.id };
    const counts = await retryFailed(tables, { ...waits, includeOrdered, parent }).catch(
      (error) => {
        throw run.state === 'completed' ? error : withOutcome(error, 'unknown');
      },
    );
    return { id: run.id, isExtra: false, ...counts };
  }
  if (!extra) {
    const text = `"${name}" has no unfinished run to resume. To find failed jobs from earlier runs, use holdfast cron history. To start an extra run that repeats the whole task, confirm with \`extra\`.`;
    throw new HoldfastError('conflict', text);
  }
  const atMs = findExtraMoment(
    tables.calendarNow(),
    rows.map(({ id }) => Date.parse(id)),
  );
  const row = { ...newRun(tables, name, atMs), requested_at: tables.now() };
  await tables.run([insert('jobs', [row])], limits);
  return {
    id: row.id,
    isExtra: true,
    retried: 0,
    skipped: { orderingKey: 0, atMostOnce: 0, uniqueKey: 0 },
  };
}

async function listSchedules(tables: Tables, limits: Limits): Promise<DatabaseScheduleReport[]> {
  const [schedules] = await tables.run(
    [select('schedules', { where: { namespace: tables.namespace }, orderBy: ['name'] })],
    limits,
  );
  if (schedules.length === 0) return [];
  const readNewest = async (states: readonly JobRow['state'][]) => {
    const statements = schedules.map(({ name }) =>
      selectNewest({ where: runsOf(tables, name, states), limit: 1 }),
    );
    return (await tables.run(statements, limits)).flat();
  };
  const last = await reportRuns(tables, await readNewest(NOT_SKIPPED), limits);
  const completed = await readNewest(['completed']);
  const stopped = {
    state: ['failed', 'in-doubt'],
    namespace: tables.namespace,
    parent_name: schedules.map(({ name }) => name),
  } as const;
  const [items] = await tables.run(
    [count('jobs', stopped, ['parent_name', 'parent_id', 'state'])],
    limits,
  );
  const earlier = items.filter(
    (group) => !last.some(({ name, id }) => name === group.parent_name && id === group.parent_id),
  );
  return schedules.map(({ name, cron, time_zone, next_at, paused_at }) => ({
    name,
    cron,
    timeZone: time_zone,
    nextMs: next_at ?? undefined,
    isPaused: paused_at !== null,
    isLate: paused_at === null && next_at !== null && next_at < tables.calendarNow() - LATE_MS_MAX,
    last: last.find((run) => run.name === name),
    lastCompletedMs: completed.find((run) => run.name === name)?.updated_at,
    earlierItems: sumByState(earlier.filter(({ parent_name }) => parent_name === name)),
  }));
}

async function removeSchedule(tables: Tables, name: string, limits: Limits): Promise<void> {
  const { key } = await readSchedule(tables, name, limits);
  const [workers] = await tables.run([selectLiveWorkers(tables)], limits);
  if (workers.flatMap(listPolledTypes).some((type) => type.name === name && type.isSchedule))
    throw new HoldfastError(
      'conflict',
      `A running process still defines "${name}" and would recreate it. Pause the schedule, or remove it from your code first.`,
    );
  const runs = remove('jobs', { where: runsOf(tables, name, ALL_STATES), limit: BATCH_ROWS });
  while ((await tables.run([runs], limits))[0] > 0);
  await tables.run([remove('schedules', { where: { key } })], limits);
}

async function readSchedule(tables: Tables, name: string, limits: Limits): Promise<ScheduleRow> {
  const row = await tables.read('schedules', tables.keyOf(name), limits);
  if (!row) throw new HoldfastError('not-found', `The database has no schedule named "${name}".`);
  return row;
}

function selectNewest(
  page: Pick<Selection<JobRow>, 'where' | 'after' | 'limit'>,
): Statement<ReportedRow[]> {
  return select('jobs', { ...page, columns: REPORT_COLUMNS, orderBy: ['id'], isDescending: true });
}

async function reportRuns(
  tables: Tables,
  rows: readonly ReportedRow[],
  limits: Limits,
): Promise<ScheduledRunReport[]> {
  if (rows.length === 0) return [];
  const where = {
    parent: rows.map(({ key }) => key),
    state: [...UNFINISHED, 'cancelled' as const],
  };
  const [items] = await tables.run([count('jobs', where, ['parent', 'state'])], limits);
  return rows.map((row) => ({
    ...reportJob(row, tables.now()),
    items: sumByState(items.filter(({ parent }) => parent === row.key)),
  }));
}
