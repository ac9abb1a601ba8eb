/** The calls with which operators list and repair jobs. No repair touches a checkpoint or an effect, so none repeats one. */
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import type {
  DatabaseWaitOptions,
  JobDetails,
  JobFilter,
  JobId,
  Jobs,
  RetryOptions,
} from '../../model/work.ts';
import type { Limits } from '../host.ts';
import {
  ACTIVE,
  changeJob,
  type JobChange,
  listRetries,
  toCancelled,
  toRetried,
} from '../job-rows.ts';
import { parseLimits } from '../limits.ts';
import type { JobRow } from '../store/schema.ts';
import { type Change, count, union, update, type Where } from '../store/statements.ts';
import { BATCH_ROWS, type Tables } from '../store/tables.ts';
import { decodeValue } from '../values.ts';
import { readOverview } from './overview.ts';
import { cutPage, PAGE_OPTIONS, parsePage } from './pages.ts';
import {
  ALL_STATES,
  REPORT_COLUMNS,
  type ReportedRow,
  reportJob,
  reportState,
  whereStalled,
} from './reports.ts';

const FILTER_OPTIONS = { name: 'string', parent: true } as const;

export function operateJobs(tables: Tables): Jobs {
  return {
    overview: async (options = {}) => await readOverview(tables, parseLimits(options)),
    list: (options = {}) => listJobs(tables, options),
    get: (name, id, options = {}) => getJob(tables, { name, id }, options),
    retry: (name, id, options = {}) => resumeJob(tables, { name, id }, options),
    restart: (name, id, options = {}) =>
      resumeJob(tables, { name, id, endsAttempt: true }, options),
    async cancel(name, id, options = {}) {
      const isCancelled = (row: JobRow) => row.state === 'cancelled' && row.effect_id === null;
      const decide = (row: JobRow) => (isCancelled(row) ? undefined : toCancelled(tables, row));
      await decideJob(tables, { name, id, decide }, parseLimits(options));
    },
    retryFailed: (options) => retryFailed(tables, options),
    cancelFailed: (options) => cancelFailed(tables, options),
  };
}

export async function getJob(
  tables: Tables,
  { name, id }: JobId,
  options: DatabaseWaitOptions,
): Promise<JobDetails | undefined> {
  const row = await tables.read('jobs', tables.keyOfJob(name, id), parseLimits(options));
  if (!row || tables.hasExpired(row)) return undefined;
  return {
    ...reportJob(row, tables.now()),
    input: decodeValue(row.input),
    checkpoint: decodeValue(row.checkpoint),
    result: decodeValue(row.result),
    errorDetail: row.error_detail ?? undefined,
  };
}

export async function resumeJob(
  tables: Tables,
  job: JobId & { readonly endsAttempt?: boolean },
  options: RetryOptions,
): Promise<void> {
  const limits = parseLimits(options, { again: 'boolean' });
  let attemptId: string | null | undefined;
  const decide = (row: JobRow): JobChange | undefined => {
    // A later attempt has begun, perhaps because of this very call, whose answer was lost.
    if (attemptId !== undefined && attemptId !== row.attempt_id) return undefined;
    attemptId = row.attempt_id;
    if (row.state === 'running' && !job.endsAttempt) return undefined;
    if (
      row.at_most_once &&
      row.attempts > 0 &&
      (row.state === 'running' || !ACTIVE.includes(row.state)) &&
      !options.again
    )
      throw refusal(
        job,
        'has atMostOnce, and its work has begun. If that work may happen twice, confirm it with `again`',
      );
    return toRetried(tables, row);
  };
  await decideJob(tables, { ...job, decide }, limits);
}

export async function retryFailed(
  tables: Tables,
  options: JobFilter & DatabaseWaitOptions,
): Promise<number> {
  const { where, limits } = parseBulkChange(tables, options);
  let total = 0;
  for (const change of listRetries(tables, { ...where, at_most_once: false }, 'failed'))
    total += await changeAll(tables, change, limits);
  return total;
}

/** A job's expiry depends on its own retention, so jobs with different retentions are cancelled separately. */
async function cancelFailed(
  tables: Tables,
  options: JobFilter & DatabaseWaitOptions,
): Promise<number> {
  const { where, limits } = parseBulkChange(tables, options);
  const failed = { ...where, state: 'failed' } as const;
  const [groups] = await tables.run([count('jobs', failed, ['retention_ms'])], limits);
  let total = 0;
  for (const { retention_ms } of groups) {
    const set = toCancelled(tables, { retention_ms });
    total += await changeAll(tables, { where: { ...failed, retention_ms }, set }, limits);
  }
  return total;
}

async function listJobs(
  tables: Tables,
  options: NonNullable<Parameters<Jobs['list']>[0]>,
): ReturnType<Jobs['list']> {
  const limits = parseLimits(options, {
    ...FILTER_OPTIONS,
    ...PAGE_OPTIONS,
    state: 'string',
    stalled: 'boolean',
  });
  const { limit, after: [lastState, name, dueMs, id] = [] } = parsePage(options, [
    'string',
    'string',
    'number',
    'string',
  ]);
  const states = ALL_STATES.filter(
    (state) => reportState(state) === (options.state ?? reportState(state)),
  );
  if (states.length === 0)
    throw invalidArgument(
      `state: expected one of ${[...new Set(ALL_STATES.map(reportState))].join(', ')}`,
    );
  const wanted = states
    .slice(Math.max(0, states.indexOf(lastState as never)))
    .filter((state) => !options.stalled || ACTIVE.includes(state));
  if (wanted.length === 0) return { items: [], next: undefined };
  const cursor = { name, due_at: dueMs, id };
  const parts = wanted.map((state) => {
    const order = findOrder(state);
    return {
      ...order,
      where: {
        state,
        ...toWhere(tables, options),
        ...(options.stalled && whereStalled(state, tables.now())),
      },
      after: state === lastState ? order.orderBy.map((column) => cursor[column]!) : undefined,
      limit: limit + 1,
    };
  });
  // With one query per state, a job that changes state in between would be listed twice or not at all.
  const [found] = await tables.run([union('jobs', REPORT_COLUMNS, parts)], limits);
  found.sort(compareJobs);
  const { rows, next } = cutPage(found, limit, (last) => [
    last.state,
    last.name,
    last.due_at,
    last.id,
  ]);
  return { items: rows.map((row) => reportJob(row, tables.now())), next };
}

/** How the jobs in one state are sorted. */
function findOrder(state: JobRow['state']): {
  readonly orderBy: readonly ('name' | 'due_at' | 'id')[];
  readonly isDescending: boolean;
} {
  return {
    // Workers keep moving the time at which a parked job is checked.
    orderBy: state === 'parked' ? ['name', 'id'] : ['name', 'due_at', 'id'],
    isDescending: state === 'done' || state === 'skipped',
  };
}

/** Compares strings as bytes, like the database, so that the next page starts where this one ends. */
function compareJobs(a: ReportedRow, b: ReportedRow): number {
  if (a.state !== b.state) return ALL_STATES.indexOf(a.state) - ALL_STATES.indexOf(b.state);
  const { orderBy, isDescending } = findOrder(a.state);
  const column = orderBy.find((one) => a[one] !== b[one]) ?? 'id';
  const order =
    column === 'due_at'
      ? a.due_at - b.due_at
      : Buffer.compare(Buffer.from(a[column]), Buffer.from(b[column]));
  return isDescending ? -order : order;
}

/** Reads the row again if a worker changes it first. */
async function decideJob(
  tables: Tables,
  job: JobId & { decide(row: JobRow): JobChange | undefined },
  limits: Limits,
): Promise<void> {
  for (;;) {
    const row = await tables.read('jobs', tables.keyOfJob(job.name, job.id), limits);
    if (!row || tables.hasExpired(row))
      throw new HoldfastError('not-found', `there is no job "${job.name}" "${job.id}"`);
    if (row.state === 'done' || row.state === 'skipped')
      throw refusal(job, `is ${row.state}, and cannot be changed`);
    const change = job.decide(row);
    if (!change || (await changeJob(tables, { row, change }, limits))) return;
  }
}

function parseBulkChange(
  tables: Tables,
  options: JobFilter & DatabaseWaitOptions,
): { readonly where: Where<JobRow>; readonly limits: Limits } {
  const limits = parseLimits(options, FILTER_OPTIONS);
  if ((options.name ?? options.parent) === undefined)
    throw invalidArgument('expected the name or the parent of the jobs');
  // A job that fails again meanwhile is left alone, or this call might never end.
  return { where: { ...toWhere(tables, options), updated_at: { atMost: tables.now() } }, limits };
}

async function changeAll(tables: Tables, change: Change<JobRow>, limits: Limits): Promise<number> {
  for (let total = 0; ; ) {
    const [changed] = await tables.run([update('jobs', { ...change, limit: BATCH_ROWS })], limits);
    if (changed === 0) return total;
    total += changed;
  }
}

function toWhere(tables: Tables, { name, parent }: JobFilter): Where<JobRow> {
  if (name !== undefined) tables.checkJobName(name);
  return {
    ...(parent === undefined
      ? { namespace: tables.namespace }
      : { parent: tables.keyOfJob(parent?.name, parent?.id) }),
    ...(name !== undefined && { name }),
  };
}

function refusal({ name, id }: JobId, why: string): HoldfastError {
  return new HoldfastError('conflict', `the job "${name}" "${id}" ${why}`);
}
