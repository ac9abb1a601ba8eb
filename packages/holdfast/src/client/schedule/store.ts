/** Reads and changes the records of schedules on the engine. */
import { isFlatObject, parseObject } from '../../base/text.ts';
import { LIMITS, type StoredRecord } from '../../engine/contract.ts';
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import { reservedKey } from '../../model/names.ts';
import type { ClientContext } from '../context.ts';
import type { Grant } from '../grant.ts';
import type { WaitOptions } from '../limits.ts';
import { withLimits } from '../limits.ts';
import { commit, type Transaction } from '../recipes/transact.ts';
import {
  paddedMs,
  parseSchedules,
  parseState,
  reportsPrefix,
  type StoredSchedule,
  schedulesPrefix,
  stateKey,
} from './records.ts';
import {
  type Attempt,
  type OpenTick,
  openTickNow,
  type ScheduleState,
  type TickReport,
} from './state.ts';

/** Engines limit the operations of a transaction. After `historyMax` was lowered, each write deletes this many reports. */
const TRIMMED_MAX = 20;

/** The keys of a transaction are relative to the namespace. */
const runningKey = (name: string, atMs: number): string =>
  reservedKey('schedule', name, String(atMs));

export function reportKey(
  name: string,
  { atMs, untilMs }: Pick<TickReport, 'atMs' | 'untilMs'>,
): string {
  const first = paddedMs(atMs);
  return reservedKey('tick', name, untilMs === undefined ? first : `${paddedMs(untilMs)}-${first}`);
}

async function readState(tx: Transaction, name: string): Promise<ScheduleState | undefined> {
  const stored = await tx.get(stateKey('', name));
  return stored ? parseState(stored) : undefined;
}

/** The result of a step. A state that is absent or the same is not written. */
export interface Change {
  readonly state?: ScheduleState | undefined;
  readonly reports?: readonly TickReport[] | undefined;
  readonly started?: OpenTick | undefined;
}

interface ChangeOptions extends WaitOptions {
  readonly grant?: Grant;
  /** Required for a step that adds reports. */
  readonly historyMax?: number;
}

/**
 * Changes the state and adds the reports in one transaction. `step` may run again after a conflict. Returns its
 * result with the stored state. With a grant, the error is `grant-lost` if it is no longer held. The loss of its session
 * ends the call, also while the engine does not answer.
 */
export async function changeState<C extends Change>(
  context: ClientContext,
  name: string,
  step: (present: ScheduleState | undefined, tx: Transaction) => C | Promise<C>,
  { grant, historyMax, ...options }: ChangeOptions = {},
): Promise<C> {
  const limits = grant ? { ...options, signal: grant.session.signal } : options;
  const work = async (tx: Transaction): Promise<{ change: C; isWritten: boolean }> => {
    if (grant) tx.require(grant);
    const present = await readState(tx, name);
    const change = await step(present, tx);
    const { state, reports = [] } = change;
    for (const report of reports) tx.put(reportKey(name, report), JSON.stringify(report));
    if (!state || (state === present && reports.length === 0)) return { change, isWritten: false };
    if (historyMax && reports.length > 0) {
      const surplus = await findSurplus(context, name, { ...limits, reports, historyMax });
      for (const key of surplus) tx.delete(key);
    }
    // `true` is shorter than `false`, so a pause shrinks the record, which a full directory allows.
    const paused = state.paused === true;
    tx.put(stateKey('', name), JSON.stringify({ ...state, paused, version: undefined }));
    return { change, isWritten: true };
  };
  const { result, version } = await withLimits(context, limits, (signal) =>
    commit(context, work, signal),
  );
  const { change, isWritten } = result;
  return isWritten ? { ...change, state: { ...change.state, version } } : change;
}

/**
 * The keys of the reports that were written first, which must make room. Each new report changes the state, so a
 * transaction that has read the state commits only if this read was complete.
 */
async function findSurplus(
  context: ClientContext,
  name: string,
  {
    reports,
    historyMax,
    ...options
  }: WaitOptions & { readonly reports: readonly TickReport[]; readonly historyMax: number },
): Promise<string[]> {
  const stored = await list(context, reportsPrefix('', name), options);
  const added = reports.map((report) => reportKey(name, report));
  const older = stored
    .toSorted((a, b) => a.version - b.version)
    .map(({ key }) => key)
    .filter((key) => !added.includes(key));
  const count = Math.max(older.length + added.length - historyMax, 0);
  return older.slice(0, Math.min(count, TRIMMED_MAX));
}

/** Errors: `invalid-argument`. */
export function ensureExists(state: ScheduleState | undefined, name: string): ScheduleState {
  if (state) return state;
  throw noScheduleError(name);
}

function noScheduleError(name: string): Error {
  const text = `there is no schedule "${name}" in this namespace: use the namespace of its program (on the command line, --namespace)`;
  return invalidArgument(text);
}

/** Adds a tick that is due now, and returns its moment in ms since 1970. */
export async function addTick(
  context: ClientContext,
  name: string,
  options?: WaitOptions,
): Promise<{ readonly atMs: number; readonly state: ScheduleState }> {
  const add = async (present: ScheduleState | undefined, tx: Transaction) => {
    const state = ensureExists(present, name);
    let added = openTickNow(state, context.clock.wall());
    // A tick that has ended may have this moment, if the clock is behind that of another process.
    while (await tx.get(reportKey(name, added))) added = openTickNow(state, added.atMs + 1);
    return added;
  };
  return await changeState(context, name, add, options);
}

/** Adds to the history that an attempt came back after the loss of its lock, and was refused. */
export async function noteRefusal(
  tx: Transaction,
  name: string,
  { atMs, present }: { readonly atMs: number; readonly present: ScheduleState | undefined },
): Promise<Change> {
  const countRefusal = <T extends { readonly refused?: number | undefined }>(about: T): T => ({
    ...about,
    refused: (about.refused ?? 0) + 1,
  });
  if (present?.open.some((tick) => tick.atMs === atMs)) {
    const open = present.open.map((tick) => (tick.atMs === atMs ? countRefusal(tick) : tick));
    return { state: { ...present, open } };
  }
  const report = await tx.get(reportKey(name, { atMs }));
  return report ? { reports: [countRefusal(parseReport(report))] } : {};
}

/** Whether the history has the outcome of this attempt. */
export async function isReported(
  tx: Transaction,
  name: string,
  { tick, token }: Attempt,
): Promise<boolean> {
  const report = await tx.get(reportKey(name, tick));
  return report !== undefined && parseReport(report).token === token;
}

/** Records that a tick runs, until the session of the grant ends or `deleteRunning` is called. */
export function storeRunning(tx: Transaction, name: string, atMs: number, grant: Grant): void {
  tx.putEphemeral(runningKey(name, atMs), String(grant.token), grant.session);
}

/**
 * Whether an earlier attempt still runs. The lock does not rule that out: a process with a different overlap rule may
 * use a different lock.
 */
export async function isRunning(
  tx: Transaction,
  name: string,
  { atMs, attempts }: OpenTick,
): Promise<boolean> {
  return attempts > 1 && (await tx.get(runningKey(name, atMs))) !== undefined;
}

/** Returns false if the attempt is no longer recorded as running. Keeps the record of a newer attempt. */
export async function deleteRunning(
  tx: Transaction,
  name: string,
  atMs: number,
  grant: Grant,
): Promise<boolean> {
  const key = runningKey(name, atMs);
  const present = await tx.get(key);
  const isOwn = present !== undefined && present.value === String(grant.token);
  if (isOwn) tx.delete(key);
  return isOwn;
}

/**
 * Deletes the state, and then the history, which may need several transactions. So a call that was cut off can be
 * repeated. Errors: `invalid-argument`.
 */
export function deleteSchedule(
  context: ClientContext,
  name: string,
  options: WaitOptions = {},
): Promise<void> {
  return withLimits(context, options, async (signal) => {
    const deleteAll =
      (keys: readonly string[]) =>
      async (tx: Transaction): Promise<boolean> => {
        const found = await Promise.all(keys.map((key) => tx.get(key)));
        for (const record of found) if (record) tx.delete(record.key);
        return found.some(Boolean);
      };
    const { result: hadState } = await commit(context, deleteAll([stateKey('', name)]), signal);
    const keys = (await list(context, reportsPrefix('', name), { signal })).map(({ key }) => key);
    if (!hadState && keys.length === 0) throw noScheduleError(name);
    while (keys.length > 0)
      await commit(context, deleteAll(keys.splice(0, LIMITS.items / 2)), signal);
  });
}

/** Returns the newest reports first. */
export async function readReports(
  context: ClientContext,
  name: string,
  { limit, ...options }: WaitOptions & { readonly limit: number },
): Promise<TickReport[]> {
  const stored = await list(context, reportsPrefix('', name), options);
  return stored.slice(-limit).reverse().map(parseReport);
}

export function parseReport({ value }: Pick<StoredRecord, 'value'>): TickReport {
  const report: unknown = parseObject(value);
  if (isFlatObject(report)) return report as TickReport;
  throw new HoldfastError('corrupt', `this is not the report on a tick: ${value.slice(0, 80)}`);
}

export async function readSchedules(
  context: ClientContext,
  options?: WaitOptions,
): Promise<StoredSchedule[]> {
  return parseSchedules(await list(context, schedulesPrefix(''), options), '');
}

/** The prefix and the keys are relative to the namespace. */
async function list(
  context: ClientContext,
  prefix: string,
  options: WaitOptions = {},
): Promise<StoredRecord[]> {
  const { reader, namespace } = context;
  const records = await withLimits(context, options, (signal) =>
    reader.list(namespace + prefix, signal),
  );
  return records.map((record) => ({ ...record, key: record.key.slice(namespace.length) }));
}
