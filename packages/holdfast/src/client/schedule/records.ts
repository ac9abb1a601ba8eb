/**
 * The records of schedules as the engine stores them, below `.holdfast/` in the namespace. The console reads them, too.
 *
 *   schedule/billing                  the state
 *   schedule/billing/1767229200000    exists while an attempt of this tick runs; it ends with the session of its process
 *   tick/billing/001767229200000      the report on a tick
 *   tick/billing/001767229200000-…    the report on the ticks of a period, which were all skipped; keyed by its end
 */
import { isFlatObject, parseObject } from '../../base/text.ts';
import { decodeComponent } from '../../base/url.ts';
import type { StoredRecord } from '../../engine/contract.ts';
import { HoldfastError } from '../../model/errors.ts';
import { reservedKey } from '../../model/names.ts';
import { LATE_MS_MAX } from './rules.ts';
import type { OpenTick, ScheduleState, TickReport } from './state.ts';

/** The group of the processes that have schedules. The prefix keeps it apart from the groups of an application. */
export const SCHEDULERS = 'holdfast.schedulers';

/** Lists of locks leave this group out, because the application has not made it. */
export function isSchedulersGroup(queueName: string): boolean {
  return queueName.endsWith(reservedKey('group', SCHEDULERS));
}

/** A longer record is corrupt. A state with `OPEN_MAX` ticks has a fraction of this length. */
const STATE_LENGTH_MAX = 65_536;

/** All states, and the keys of running ticks. */
export function schedulesPrefix(namespace: string): string {
  return namespace + reservedKey('schedule', '');
}

export function stateKey(namespace: string, name: string): string {
  return namespace + reservedKey('schedule', name);
}

/** All reports on the ticks of a schedule, in the order of their moments. */
export function reportsPrefix(namespace: string, name: string): string {
  return namespace + reservedKey('tick', name, '');
}

/** A moment as the keys of reports contain it, so that their order is that of the moments. */
export const paddedMs = (atMs: number): string => String(Math.floor(atMs)).padStart(15, '0');

/** Splits the rest of a key after `schedulesPrefix`. `atMs` is set for a running tick. */
export function parseScheduleKey(rest: string): { readonly name: string; readonly atMs?: number } {
  const [name = '', at] = rest.split('/');
  const decoded = decodeComponent(name);
  return at === undefined ? { name: decoded } : { name: decoded, atMs: Number(at) };
}

export function parseState({ value, version }: StoredRecord): ScheduleState {
  const isTooLong = value.length > STATE_LENGTH_MAX;
  const state = isTooLong ? undefined : (parseObject(value) as ScheduleState | undefined);
  if (state && isWellFormed(state)) return { ...state, version };
  throw new HoldfastError('corrupt', `this is not the state of a schedule: ${value.slice(0, 80)}`);
}

/** The console of a server reads what any of its users has written. */
function isWellFormed({ open, ...rest }: ScheduleState): boolean {
  return (
    isFlatObject(rest) &&
    [rest.cron, rest.timeZone, rest.recent ?? '', rest.lastError ?? ''].every(
      (one) => typeof one === 'string',
    ) &&
    Number.isFinite(rest.seenMs) &&
    Array.isArray(open) &&
    open.every((tick: OpenTick) => isFlatObject(tick) && Number.isFinite(tick.atMs))
  );
}

export interface StoredSchedule {
  readonly name: string;
  readonly state: ScheduleState;
  /** The ticks that run now. */
  readonly runningMs: readonly number[];
}

/** `records` are the keys below `schedulesPrefix`, in their order. */
export function parseSchedules(
  records: readonly StoredRecord[],
  namespace: string,
): StoredSchedule[] {
  const { length } = schedulesPrefix(namespace);
  const found = new Map<string, { state: ScheduleState; runningMs: number[] }>();
  // A state comes before the keys of its running ticks.
  for (const record of records) {
    const { name, atMs } = parseScheduleKey(record.key.slice(length));
    if (atMs === undefined) found.set(name, { state: parseState(record), runningMs: [] });
    else found.get(name)?.runningMs.push(atMs);
  }
  return [...found].map(([name, about]) => ({ name, ...about }));
}

export interface ScheduleStatus {
  readonly name: string;
  readonly cron: string;
  readonly timeZone: string;
  /** Absent if the expression has no further moment. */
  readonly next: Date | undefined;
  /**
   * `late`: a tick should have started or continued, so no process with this schedule runs, or none reaches the engine.
   */
  readonly state: 'waiting' | 'running' | 'paused' | 'late';
  /** The ticks that run now, or wait for a process or a retry. */
  readonly open: readonly Date[];
  /** When a tick last succeeded. */
  readonly lastDone: Date | undefined;
}

export function statusOf(
  { name, state, runningMs }: StoredSchedule,
  wallMs: number,
): ScheduleStatus {
  const toDate = (ms: number | undefined): Date | undefined =>
    ms === undefined ? undefined : new Date(ms);
  return {
    name,
    cron: state.cron,
    timeZone: state.timeZone,
    next: toDate(state.nextMs),
    state: stateOf(state, runningMs.length > 0, wallMs),
    open: state.open.map(({ atMs }) => new Date(atMs)),
    lastDone: toDate(state.doneMs),
  };
}

function stateOf(
  { nextMs, paused, open, seenMs }: ScheduleState,
  isRunning: boolean,
  wallMs: number,
): ScheduleStatus['state'] {
  if (isRunning) return 'running';
  if (paused) return 'paused';
  const readyMs = open.map(({ atMs, notBeforeMs = 0 }) => Math.max(atMs, notBeforeMs, seenMs));
  if (nextMs !== undefined) readyMs.push(nextMs);
  return readyMs.some((ms) => ms < wallMs - LATE_MS_MAX) ? 'late' : 'waiting';
}

/** Such as `2 attempts; taken over; Error: no paper`. */
export function describeAttempts(report: Omit<TickReport, 'state'>): string {
  const { attempts = 0, takenOver, refused, why } = report;
  const times = (count: number) => (count > 1 ? ` ${count} times` : '');
  const notes: string[] = [];
  if (attempts > 1) notes.push(`${attempts} attempts`);
  if (takenOver) notes.push(`taken over${times(takenOver)}`);
  if (refused) notes.push(`refused as stale${times(refused)}`);
  if (why) notes.push(why);
  return notes.join('; ');
}
