/**
 * Lets operators list, retry, and cancel jobs. These calls never modify checkpoints or effects, so
 * completed steps aren't repeated.
 */
import { sleep } from '../../base/clock.ts';
import { abortError, HoldfastError, invalidArgument, withOutcome } from '../../model/errors.ts';
import {
  type BulkRetryOptions,
  type BulkRetryResult,
  type DatabaseWaitOptions,
  isPayloadErased,
  type JobDetails,
  type JobFilter,
  type JobId,
  type Jobs,
  type RetryOptions,
} from '../../model/jobs.ts';
import type { OptionCheck } from '../../model/options.ts';
import { closeAttempt, listAttempts } from '../history.ts';
import type { Limits } from '../host.ts';
import {
  ACTIVE,
  ANY_HASH,
  changeJob,
  eraseIfAsked,
  isFailing,
  type JobChange,
  toCancelled,
  toResumed,
} from '../job-rows.ts';
import { readValue } from '../large-values.ts';
import { parseLimits, WAIT_MS } from '../limits.ts';
import { prepareCancel } from '../ordering/cancel.ts';
import { hashOrderingKey } from '../ordering/options.ts';
import type { JobRow } from '../store/schema.ts';
import { type Change, count, union, update, type Where } from '../store/statements.ts';
import { BATCH_ROWS, type Tables } from '../store/tables.ts';
import { decodeValue } from '../values.ts';
import type { Worker } from '../worker/worker.ts';
import { readKeyStatus, requeueInOrder } from './ordering-keys.ts';
import { readOverview } from './overview.ts';
import { compareBytes, cutPage, PAGE_OPTIONS, parsePage } from './pages.ts';
import { ALL_STATES, REPORT_COLUMNS, reportJob, reportState, whereStalled } from './reports.ts';
import { ANY_KEY, prepareRetry, retryUniqueJobs } from './unique-keys.ts';

type ListOptions = NonNullable<Parameters<Jobs['list']>[0]>;
type ListedRow = Pick<JobRow, (typeof LISTED_COLUMNS)[number]>;
type SortColumn = 'name' | 'due_at' | 'id' | 'ticket' | 'position';

/** The columns that sort a list, and their types in a cursor. They follow an index, so a long list doesn't slow down a page. */
interface Sorting {
  readonly columns: readonly SortColumn[];
  readonly types: Parameters<typeof parsePage>[1];
}

/** What an operator wants to do with a job. `wait` means that the job's `onFailure` handler has to finish first. */
type Decision = JobChange | 'wait' | undefined;

const WAIT_POLL_MS = 100;
const SKIPPED_HANDLER = {
  failure_handler: 'failed',
  failure_handler_error: 'The job was cancelled before onFailure could commit.',
} as const;
const HANDLER_PENDING =
  'is still waiting for its onFailure handler. Make sure that a worker is running and try again, or cancel the job with `force` to skip the handler.';
const KEY_PENDING =
  "can't be retried while an open transaction is enqueuing a job with its unique key.";
const FILTER_OPTIONS = { name: 'string', parent: true } as const;
const LISTED_COLUMNS = [...REPORT_COLUMNS, 'ticket', 'position'] as const;
const BY_DUE_TIME: Sorting = {
  columns: ['name', 'due_at', 'id'],
  types: ['string', 'time', 'string'],
};
const BY_PLACE_IN_LINE: Sorting = {
  columns: ['ticket', 'position'],
  types: ['integer', 'integer'],
};

export function operateJobs(worker: Worker): Jobs {
  const { tables } = worker.services;
  return {
    overview: async (options = {}) => await readOverview(tables, parseLimits(options)),
    list: (options = {}) => listJobs(tables, options),
    get: (name, id, options = {}) => getJob(tables, { name, id }, options),
    async retry(name, id, options = {}) {
      await resumeJob(tables, { name, id }, options);
    },
    async restart(name, id, options = {}) {
      const before = await resumeJob(tables, { name, id, endsAttempt: true }, options);
      if (before?.state === 'running') worker.abortAttempt(before, 'waiting');
    },
    async cancel(name, id, options = {}) {
      const limits = parseLimits(options, { force: 'boolean' });
      const decide = async (row: JobRow): Promise<Decision> => {
        if (isCancelledOnRequest(row)) return undefined;
        if (isFailing(row) && !options.force) return 'wait';
        const change = await prepareCancel(tables, row, limits);
        return isFailing(row) ? { ...change, ...SKIPPED_HANDLER } : change;
      };
      const before = await decideJob(tables, { name, id, decide }, limits);
      if (before?.state === 'running') worker.abortAttempt(before, 'cancelled');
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
  const limits = parseLimits(options);
  const row = await tables.read('jobs', tables.keyOfJob(name, id), limits);
  if (!row || tables.hasExpired(row)) return undefined;
  const read = async (column: 'payload' | 'result') =>
    decodeValue((await readValue(tables, { row, column }, limits)) ?? null);
  return {
    ...reportJob(row, tables.now()),
    ...(await readKeyStatus(tables, row, limits)),
    payload: await read('payload'),
    history: listAttempts(row),
    checkpoint: decodeValue(row.checkpoint),
    result: await read('result'),
    errorDetail: row.error_detail ?? undefined,
    failureHandlerErrorDetail: row.failure_handler_error_detail ?? undefined,
  };
}

/** Returns the job's row as it was before, unless there was nothing to change. */
export async function resumeJob(
  tables: Tables,
  job: JobId & { readonly endsAttempt?: boolean },
  options: RetryOptions,
): Promise<JobRow | undefined> {
  const limits = parseLimits(options, { force: 'boolean' });
  let attemptId: string | null | undefined;
  const decide = async (row: JobRow): Promise<Decision> => {
    // A newer attempt has started, possibly because this call succeeded and its response was lost.
    if (attemptId !== undefined && attemptId !== row.attempt_id) return undefined;
    if (isFailing(row)) {
      // Running `onFailure` changes the attempt ID too, but that must not be mistaken for a newer
      // attempt at the job.
      attemptId = undefined;
      return 'wait';
    }
    attemptId = row.attempt_id;
    if (row.state === 'running' && !job.endsAttempt) return undefined;
    if (
      row.at_most_once &&
      row.attempts > 0 &&
      (row.state === 'running' || !ACTIVE.includes(row.state)) &&
      !options.force
    )
      throw rejection(
        job,
        "uses atMostOnce and has already started. If it's safe to run twice, confirm with `force`.",
      );
    if (isPayloadErased(reportJob(row, tables.now())))
      throw rejection(
        job,
        "can't be retried, because its type has keepPayload: false, and cancelling it erased its payload. Enqueue it again instead.",
      );
    const retry = await prepareRetry(tables, row, limits);
    if ('holderId' in retry)
      throw rejection(
        job,
        `can't be retried while the job "${retry.holderId}" has its unique key. Wait for that job to finish, or cancel it.`,
      );
    if (row.state !== 'running') return retry.change;
    return closeAttempt(tables, { row, ...retry }, { outcome: 'restarted' });
  };
  return await decideJob(tables, { ...job, decide }, limits);
}

/**
 * Whether someone cancelled the job itself. A job also becomes `cancelled` when its effect is
 * abandoned, but such a job can resume if the effect is reopened.
 */
function isCancelledOnRequest({ state, effect_id }: JobRow): boolean {
  return state === 'cancelled' && effect_id === null;
}

export async function retryFailed(
  tables: Tables,
  options: JobFilter & BulkRetryOptions,
): Promise<BulkRetryResult> {
  const { where, limits } = parseBulkChange(tables, options, { includeOrdered: 'boolean' });
  const inDoubt = { ...where, at_most_once: false, state: 'in-doubt' } as const;
  const failed = { ...inDoubt, state: 'failed' } as const;
  const ordered = { ...failed, ordering_hash: ANY_HASH };
  const countSkipped = async (jobs: Where<JobRow>) => {
    const [groups] = await tables.run([count('jobs', jobs, ['state'])], limits);
    return groups.reduce((total, group) => total + group.count, 0);
  };
  const skipped = {
    orderingKey: options.includeOrdered ? 0 : await countSkipped(ordered),
    atMostOnce: await countSkipped({ ...where, at_most_once: true, state: ['failed', 'in-doubt'] }),
  };
  const set = toResumed(tables);
  const unordered = { ...failed, ordering_hash: null };
  const left = { ...(options.includeOrdered ? failed : unordered), unique_key: ANY_KEY };
  try {
    // An in-doubt job still holds its keys, so no newer job can have run.
    const retried =
      (options.includeOrdered ? await requeueInOrder(tables, ordered, limits) : 0) +
      (await changeAll(tables, { where: inDoubt, set }, limits)) +
      (await changeAll(tables, { where: { ...unordered, unique_key: null }, set }, limits)) +
      (await retryUniqueJobs(tables, unordered, limits));
    return { retried, skipped: { ...skipped, uniqueKey: await countSkipped(left) } };
  } catch (error) {
    // Earlier statements may already have retried some of the jobs.
    throw withOutcome(error, 'unknown');
  }
}

/** Each job has its own retention and its own `keepPayload`, so jobs that differ in those are cancelled separately. */
async function cancelFailed(
  tables: Tables,
  options: JobFilter & DatabaseWaitOptions,
): Promise<number> {
  const { where, limits } = parseBulkChange(tables, options);
  const failed = { ...where, state: 'failed' } as const;
  const [groups] = await tables.run(
    [count('jobs', failed, ['retention_ms', 'erases_payload'])],
    limits,
  );
  let total = 0;
  for (const { count: _count, ...group } of groups) {
    const set = { ...toCancelled(tables, group), ...eraseIfAsked(group) };
    total += await changeAll(tables, { where: { ...failed, ...group }, set }, limits).catch(
      (error) => Promise.reject(withOutcome(error, 'unknown')),
    );
  }
  return total;
}

export async function listJobs(tables: Tables, options: ListOptions): ReturnType<Jobs['list']> {
  const limits = parseLimits(options, {
    ...FILTER_OPTIONS,
    ...PAGE_OPTIONS,
    state: 'string',
    orderingKey: 'string',
    stalled: 'boolean',
  });
  const where = toListWhere(tables, options);
  const sorting = options.orderingKey === undefined ? BY_DUE_TIME : BY_PLACE_IN_LINE;
  const { limit, after: [lastState, ...lastValues] = [] } = parsePage(options, [
    'string',
    ...sorting.types,
  ]);
  const states = ALL_STATES.filter(
    (state) => reportState(state) === (options.state ?? reportState(state)),
  );
  if (states.length === 0)
    throw invalidArgument(
      `state: expected one of ${[...new Set(ALL_STATES.map(reportState))].join(', ')}.`,
    );
  const wanted = states
    .slice(Math.max(0, states.indexOf(lastState as never)))
    .filter((state) => !options.stalled || ACTIVE.includes(state));
  if (wanted.length === 0) return { items: [], next: undefined };
  const readCursor = (column: SortColumn) => lastValues[sorting.columns.indexOf(column)]!;
  const parts = wanted.map((state) => {
    const order = findOrder(state, sorting);
    return {
      ...order,
      where: { state, ...where, ...(options.stalled && whereStalled(state, tables.now())) },
      after: state === lastState ? order.orderBy.map(readCursor) : undefined,
      limit: limit + 1,
    };
  });
  // With one query per state, a job that changes state in between would be listed twice or not at all.
  const [found] = await tables.run([union('jobs', LISTED_COLUMNS, parts)], limits);
  found.sort((a, b) => compareJobs(a, b, sorting));
  const { rows, next } = cutPage(found, limit, (last) => [
    last.state,
    ...sorting.columns.map((column) => last[column]),
  ]);
  return { items: rows.map((row) => reportJob(row, tables.now())), next };
}

export function toListWhere(
  tables: Tables,
  { name, parent, orderingKey }: ListOptions,
): Where<JobRow> {
  if (orderingKey === undefined) return toWhere(tables, { name, parent });
  if (name === undefined)
    throw invalidArgument("An ordering key belongs to one job type, so pass the job's name too.");
  return {
    ...(parent !== undefined && toWhere(tables, { parent })),
    // The hash already covers the namespace and the name. The condition on `ticket` selects the index.
    ordering_hash: hashOrderingKey(tables, name, orderingKey),
    ticket: { atLeast: 0 },
  };
}

/** How the jobs in one state are sorted. */
function findOrder(
  state: JobRow['state'],
  { columns }: Sorting,
): { readonly orderBy: readonly SortColumn[]; readonly isDescending: boolean } {
  return {
    // Don't sort in-doubt jobs by `due_at`, because workers keep changing it.
    orderBy: columns.filter((column) => state !== 'in-doubt' || column !== 'due_at'),
    isDescending: state === 'completed' || state === 'skipped',
  };
}

function compareJobs(a: ListedRow, b: ListedRow, sorting: Sorting): number {
  if (a.state !== b.state) return ALL_STATES.indexOf(a.state) - ALL_STATES.indexOf(b.state);
  const { orderBy, isDescending } = findOrder(a.state, sorting);
  const column = orderBy.find((one) => a[one] !== b[one]) ?? 'id';
  const order =
    column === 'name' || column === 'id'
      ? compareBytes(a[column], b[column])
      : a[column]! - b[column]!;
  return isDescending ? -order : order;
}

/** Applies an operator's decision, and starts over if a worker changes the row first. Returns the row that it replaced, if any. */
async function decideJob(
  tables: Tables,
  job: JobId & { decide(row: JobRow): Promise<Decision> },
  limits: Limits,
): Promise<JobRow | undefined> {
  const key = tables.keyOfJob(job.name, job.id);
  const untilMs = tables.host.clock.now() + (limits.waitMs ?? WAIT_MS);
  let mayHaveApplied = false;
  const onUnsure = (): void => {
    mayHaveApplied = true;
  };
  try {
    for (;;) {
      const row = await tables.readConfirmed('jobs', key, limits);
      // If one of our updates lost its response, it may have ended the job, which could have
      // expired since. In that case, we don't report an expired job as missing.
      if (!row || (tables.hasExpired(row) && !mayHaveApplied))
        throw new HoldfastError('not-found', `The "${job.name}" job "${job.id}" doesn't exist.`);
      if (row.state === 'completed' || row.state === 'skipped')
        throw rejection(job, `is ${row.state}, so it can't be changed.`);
      const change = await job.decide(row);
      if (!change) return undefined;
      if (change === 'wait') await pause(tables, { job, untilMs, why: HANDLER_PENDING }, limits);
      else if (await changeJob(tables, { row, change, onUnsure }, limits)) return row;
      else if (change.unique_hash) await pause(tables, { job, untilMs, why: KEY_PENDING }, limits);
    }
  } catch (error) {
    throw mayHaveApplied ? withOutcome(error, 'unknown') : error;
  }
}

/** Waits a moment before the next look at a job, or throws `conflict` if the call is out of time. */
async function pause(
  { host: { clock } }: Tables,
  { job, untilMs, why }: { job: JobId; untilMs: number; why: string },
  { signal }: Limits,
): Promise<void> {
  if (clock.now() + WAIT_POLL_MS > untilMs) throw rejection(job, why);
  await sleep(clock, WAIT_POLL_MS, signal).catch(() =>
    Promise.reject(abortError(signal!, 'rejected')),
  );
}

function parseBulkChange(
  tables: Tables,
  options: JobFilter & DatabaseWaitOptions,
  others: Readonly<Record<string, OptionCheck>> = {},
): { readonly where: Where<JobRow>; readonly limits: Limits } {
  const limits = parseLimits(options, { ...FILTER_OPTIONS, ...others });
  if ((options.name ?? options.parent) === undefined)
    throw invalidArgument('Pass `name` or `parent` to select the jobs.');
  // Skip jobs that fail again during this call, or it might never finish.
  return { where: { ...toWhere(tables, options), updated_at: { atMost: tables.now() } }, limits };
}

async function changeAll(tables: Tables, change: Change<JobRow>, limits: Limits): Promise<number> {
  for (let total = 0; ;) {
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

function rejection({ name, id }: JobId, why: string): HoldfastError {
  return new HoldfastError('conflict', `The "${name}" job "${id}" ${why}`);
}
