/** Reads and changes the records of schedules on the authority. */
import { type Bytes, text } from '../base/bytes.ts';
import { invalidArgument } from '../model/errors.ts';
import { prefixRange } from '../model/range.ts';
import type { KeyValue } from '../model/transaction.ts';
import { parseRecord, retryUntilAnswered } from '../recipes/authority/authority.ts';
import { reservedKey } from '../recipes/authority/keys.ts';
import { type ClientContext, readWithRetry, withWaitOptions } from '../recipes/call/context.ts';
import type { WaitOptions } from '../recipes/call/interruption.ts';
import type { Grant } from '../recipes/grant.ts';
import { type Transaction, transact } from '../recipes/transact.ts';
import {
  paddedMs,
  parseSchedules,
  parseState,
  reportsOfPeriod,
  reportsRange,
  type StoredSchedule,
  schedulesPrefix,
  stateKey,
} from './records.ts';
import {
  type Attempt,
  backfill,
  type OpenTick,
  openTickNow,
  periodOf,
  type ScheduleState,
  type TickReport,
} from './state.ts';

const DELETE_BATCH_SIZE = 2_000;

/** The newest moment that a removed schedule has decided. The keys of a transaction are relative to the namespace. */
const DECIDED_KEY = reservedKey('', 'schedules', 'decided');
const runningKey = (name: string, atMs: number): Bytes =>
  reservedKey('', 'schedule', name, String(atMs));
/** Periods and ticks have different keys, so a back-filled tick does not overwrite the report of its period. */
function reportKey(name: string, { atMs, untilMs }: Pick<TickReport, 'atMs' | 'untilMs'>): Bytes {
  const first = paddedMs(atMs);
  return reservedKey(
    '',
    'tick',
    name,
    untilMs === undefined ? first : `${paddedMs(untilMs)}-${first}`,
  );
}

async function readState(at: Transaction, name: string): Promise<ScheduleState | undefined> {
  const stored = await at.get(stateKey('', name));
  return stored && parseState(stored);
}

/** The result of a step. A state that is absent or the same is not written. */
export interface Change {
  readonly state?: ScheduleState | undefined;
  readonly reports?: readonly TickReport[] | undefined;
  readonly started?: OpenTick | undefined;
}

/**
 * Changes the state and adds the reports in one transaction. `step` may run again after a conflict. Returns its
 * result with the stored state. With a grant, the error is `grant-lost` if it is no longer held. The loss of its session
 * ends the call, also while the authority does not answer.
 */
export function changeState(
  context: ClientContext,
  name: string,
  step: (present: ScheduleState | undefined, at: Transaction) => Change | Promise<Change>,
  { grant, ...options }: WaitOptions & { readonly grant?: Grant } = {},
): Promise<Change> {
  const limits = grant ? { ...options, signal: grant.session.signal } : options;
  const work = async (at: Transaction): Promise<Change> => {
    if (grant) at.require(grant);
    const present = await readState(at, name);
    const change = await step(present, at);
    for (const report of change.reports ?? []) {
      at.put(reportKey(name, report), JSON.stringify(report));
    }
    if (!change.state || change.state === present) return change;
    const state = { ...change.state, version: (present?.version ?? 0) + 1 };
    at.put(stateKey('', name), JSON.stringify(state));
    return { ...change, state };
  };
  return transact(context, work, limits);
}

/** Errors: `invalid-argument`. */
export function ensureExists(state: ScheduleState | undefined, name: string): ScheduleState {
  if (state && !state.isRemoved) return state;
  const text = `there is no schedule "${name}" in this namespace: use the namespace of its program (on the command line, --namespace)`;
  throw invalidArgument(text);
}

/** Whether a tick is neither open nor in the history, because the authority has lost it in a failover or a restore. */
export function isTickLost(
  context: ClientContext,
  name: string,
  atMs: number,
  options?: WaitOptions,
): Promise<boolean> {
  const check = async (at: Transaction): Promise<boolean> => {
    const isOpen = (await readState(at, name))?.open.some((tick) => tick.atMs === atMs);
    return !isOpen && !(await at.get(reportKey(name, { atMs })));
  };
  return transact(context, check, options);
}

/** Adds a tick that is due now, and returns its moment in ms since 1970. */
export async function addTick(
  context: ClientContext,
  name: string,
  options?: WaitOptions,
): Promise<{ readonly atMs: number; readonly state: ScheduleState | undefined }> {
  let atMs = 0;
  const add = async (present: ScheduleState | undefined, at: Transaction): Promise<Change> => {
    const state = ensureExists(present, name);
    let added = openTickNow(state, context.authority.clock.wall());
    // A tick that has ended may have this moment, if the clock is behind that of another process.
    while (await at.get(reportKey(name, added))) added = openTickNow(state, added.atMs + 1);
    atMs = added.atMs;
    return { state: added.state };
  };
  const { state } = await changeState(context, name, add, options);
  return { atMs, state };
}

/**
 * Adds the ticks of a period that never started, and returns their moments. The state is read before the reports, and
 * it changes whenever an attempt ends or a report is removed. So if it is unchanged at the commit, the reports were
 * complete.
 */
export async function addBackfillTicks(
  context: ClientContext,
  name: string,
  dates: { readonly from: Date; readonly until: Date },
  options?: WaitOptions,
): Promise<Date[]> {
  const { clock, engine, namespace } = context.authority;
  const period = periodOf(dates);
  const range = reportsOfPeriod(namespace, name, period);
  let added: readonly number[] = [];
  const add = async (present: ScheduleState | undefined): Promise<Change> => {
    const state = ensureExists(present, name);
    const { kvs } = await readWithRetry(context, () => engine.range(range), options);
    const change = backfill(state, period, { nowMs: clock.wall(), reports: kvs.map(parseReport) });
    added = change.added;
    return change;
  };
  await changeState(context, name, add, options);
  return added.map((atMs) => new Date(atMs));
}

/** Adds to the history that an attempt came back after the loss of its lock, and was refused. */
export async function noteRefusal(
  at: Transaction,
  name: string,
  { atMs, present }: { readonly atMs: number; readonly present: ScheduleState | undefined },
): Promise<Change> {
  const more = <T extends { readonly refused?: number | undefined }>(about: T): T => ({
    ...about,
    refused: (about.refused ?? 0) + 1,
  });
  if (present?.open.some((tick) => tick.atMs === atMs)) {
    const open = present.open.map((tick) => (tick.atMs === atMs ? more(tick) : tick));
    return { state: { ...present, open } };
  }
  const report = await at.get(reportKey(name, { atMs }));
  return report ? { reports: [more(parseReport(report))] } : {};
}

/** Whether the history has the outcome of this attempt. */
export async function isReported(
  at: Transaction,
  name: string,
  { tick, token }: Attempt,
): Promise<boolean> {
  const report = await at.get(reportKey(name, tick));
  return report !== undefined && parseReport(report).token === token;
}

/** Records that a tick runs, until the session of the grant ends or `deleteRunning` is called. */
export function storeRunning(at: Transaction, name: string, atMs: number, grant: Grant): void {
  at.put(runningKey(name, atMs), String(grant.token), grant.session.id);
}

/**
 * Whether an earlier attempt still runs. The lock does not rule that out: a process with a different overlap rule may
 * use a different lock.
 */
export async function isRunning(
  at: Transaction,
  name: string,
  { atMs, attempts }: OpenTick,
): Promise<boolean> {
  return attempts > 1 && (await at.get(runningKey(name, atMs))) !== undefined;
}

/** Returns false if the attempt is no longer recorded as running. Keeps the record of a newer attempt. */
export async function deleteRunning(
  at: Transaction,
  name: string,
  atMs: number,
  grant: Grant,
): Promise<boolean> {
  const key = runningKey(name, atMs);
  const present = await at.get(key);
  const isOwn = present !== undefined && text(present.value) === String(grant.token);
  if (isOwn) at.delete(key);
  return isOwn;
}

/** The newest moment that a removed schedule has decided. A new schedule begins after it. */
export async function readDecided(at: Transaction): Promise<number> {
  const stored = await at.get(DECIDED_KEY);
  return stored ? Number(text(stored.value)) : 0;
}

/** Deletes the record of a schedule that was removed before `beforeMs`. */
export async function deleteRemoved(
  context: ClientContext,
  name: string,
  beforeMs: number,
): Promise<void> {
  await transact(context, async (at) => {
    const state = await readState(at, name);
    if (!state?.isRemoved || state.seenMs >= beforeMs) return;
    at.put(DECIDED_KEY, String(Math.max(state.decidedMs, await readDecided(at))));
    at.delete(stateKey('', name));
  });
}

/** Removes the reports on ticks before `beforeMs`. First stores their newest moment in the state, as `forgottenMs`. */
export async function forgetReports(
  context: ClientContext,
  name: string,
  beforeMs: number,
): Promise<void> {
  const { engine, namespace } = context.authority;
  const key = reservedKey(namespace, 'tick', name, '');
  const end = reservedKey(namespace, 'tick', name, paddedMs(beforeMs));
  const newest = { sortTarget: 'key', sortOrder: 'descend', limit: 1 } as const;
  const { kvs } = await readWithRetry(context, () => engine.range({ key, end, ...newest }));
  const [kv] = kvs;
  if (!kv) return;
  const { atMs, untilMs: forgottenMs = atMs } = parseReport(kv);
  await changeState(context, name, (present) => {
    if (!present || forgottenMs <= (present.forgottenMs ?? 0)) return {};
    return { state: { ...present, forgottenMs } };
  });
  // Deletes only up to `forgottenMs`, which keeps newer reports that were added meanwhile.
  const last = reservedKey(namespace, 'tick', name, `${paddedMs(forgottenMs)}~`);
  await deleteInSteps(context, key, last);
}

/** Engines limit what one transaction deletes, and a schedule may leave 86,400 reports a day. */
async function deleteInSteps(context: ClientContext, key: Bytes, end: Bytes): Promise<void> {
  const { engine } = context.authority;
  const page = { key, end, keysOnly: true, limit: DELETE_BATCH_SIZE + 1 };
  for (let hasMore = true; hasMore; ) {
    const { kvs } = await readWithRetry(context, () => engine.range(page));
    const next = kvs[DELETE_BATCH_SIZE];
    const success = [{ type: 'delete', key, end: next?.key ?? end } as const];
    await withWaitOptions(context, {}, (interruption) =>
      retryUntilAnswered(context.authority, () => engine.txn({ success }), interruption),
    );
    hasMore = next !== undefined;
  }
}

/** Returns the newest reports first. */
export async function readReports(
  context: ClientContext,
  name: string,
  { limit, ...options }: WaitOptions & { readonly limit: number },
): Promise<TickReport[]> {
  const { engine, namespace } = context.authority;
  const range = reportsRange(namespace, name);
  const order = { sortTarget: 'key', sortOrder: 'descend', limit } as const;
  const { kvs } = await readWithRetry(context, () => engine.range({ ...range, ...order }), options);
  return kvs.map(parseReport);
}

export function parseReport({ value }: Pick<KeyValue, 'value'>): TickReport {
  return parseRecord(value) as unknown as TickReport;
}

export async function readSchedules(
  context: ClientContext,
  { withRemoved = false, ...options }: WaitOptions & { readonly withRemoved?: boolean } = {},
): Promise<StoredSchedule[]> {
  const { engine, namespace } = context.authority;
  const prefix = schedulesPrefix(namespace);
  const { kvs } = await readWithRetry(context, () => engine.range(prefixRange(prefix)), options);
  return parseSchedules(kvs, namespace, withRemoved);
}
