/**
 * The state of a schedule, and the steps that change it. The steps are pure; each is stored in one transaction.
 *
 * A tick is one moment of a schedule. A due moment is *decided*: it is either opened or skipped. `nextMs` is the only
 * moment that is computed in advance, and `decidedMs` is the newest decided moment. `decidedMs` only rises, so no
 * moment up to it becomes due again. `backfill` adds moments that were decided, but never started. It finds them in
 * the history, so it refuses periods whose history was removed. A tick has these states:
 *
 *   due ──▶ skipped                  paused, missed, or the previous tick still ran; also an open tick that a newer one replaces
 *    └────▶ open ──▶ started ──▶ done | failed | cancelled
 *             ▲         │
 *             └─────────┘            the attempt failed and may be repeated, or its process was lost
 *
 * An open tick is in `open`. It is started while a process holds its lock, and otherwise it waits for a process.
 */

import { invalidArgument } from '../../model/errors.ts';
import type { Token } from '../../model/token.ts';
import { type Expression, newestMoments, nextMoment } from './expression.ts';

export interface OpenTick {
  /** The scheduled moment, in ms since 1970. It identifies the tick. */
  readonly atMs: number;
  /** How many attempts have started. */
  readonly attempts: number;
  /** How many of them have failed. The others were lost with their process. */
  readonly failures: number;
  /** The next attempt starts after this time. */
  readonly notBeforeMs?: number | undefined;
  /** A back-filled tick waits for regular ticks, and does not count as the previous tick under the overlap rule. */
  readonly isBackfill?: boolean | undefined;
  /** A caller has asked for this tick since the last `pause`, so it starts even while the schedule is paused. */
  readonly isRequested?: boolean | undefined;
  readonly refused?: number | undefined;
  /** How many attempts were handed over to another process, as at a shutdown. */
  readonly left?: number | undefined;
}

export interface ScheduleState extends Expression {
  /** That of its record, so it rises with each change. */
  readonly version: number;
  /** The first moment that is not decided. Absent if the expression has no further one. */
  readonly nextMs?: number | undefined;
  /** The newest moment that was decided, or the time of the definition if that is later. */
  readonly decidedMs: number;
  /** The newest tick that has started, and whose report has left the history. */
  readonly forgottenMs?: number | undefined;
  readonly open: readonly OpenTick[];
  readonly paused?: boolean | undefined;
  /** The delay by `jitter`, so that other processes can tell whether a tick is late. */
  readonly delayMs?: number | undefined;
  /** The process that defined the schedule last; see `processName`. */
  readonly definedBy: string;
  /** When a tick last succeeded. */
  readonly doneMs?: number | undefined;
  /** The last attempts, the oldest first: `+` for a success, `-` for a failure. */
  readonly recent?: string | undefined;
  /** The error of the newest failure in `recent`. */
  readonly lastError?: string | undefined;
  /** The holder that made the last step. It triggers the next tick. Other processes do so only if it fails to. */
  readonly by: string;
  /** When a process with this schedule last changed the state. */
  readonly seenMs: number;
}

/** The rules of a schedule. Each process uses its own. */
export interface Rules {
  readonly missed: 'skip' | 'once' | 'all';
  /** With `all`: the number of missed ticks that run at most. */
  readonly missedMax: number;
  readonly overlap: 'skip' | 'one-more' | 'cancel' | 'allow';
  readonly retries: number;
  /** The number of reports that the history keeps. */
  readonly historyMax: number;
  readonly backOffMs: number;
  /** A tick is due this long after its moment. */
  readonly delayMs: number;
}

/** Part of the history: what became of a tick, or of all ticks of a period. */
export interface TickReport {
  readonly atMs: number;
  /** The last tick, if the report is about a period. */
  readonly untilMs?: number | undefined;
  readonly state: 'done' | 'failed' | 'cancelled' | 'skipped';
  /** Why it was skipped, or the error. */
  readonly why?: string | undefined;
  readonly attempts?: number | undefined;
  /** How many attempts were lost with their process, or handed over to another process. */
  readonly takenOver?: number | undefined;
  /** How many of the lost attempts came back later. Their result was refused, because their token was old. */
  readonly refused?: number | undefined;
  /** The time of the last attempt. */
  readonly startedMs?: number | undefined;
  readonly endedMs?: number | undefined;
  readonly by?: string | undefined;
  readonly token?: Token | undefined;
  /** What the job returned, as JSON. A result above 1,000 characters is truncated and stored as a JSON string. */
  readonly result?: string | undefined;
}

export interface Step {
  readonly state: ScheduleState;
  readonly reports: readonly TickReport[];
}

/** An attempt that has ended. */
export interface Attempt {
  /** As it was when the attempt started. */
  readonly tick: OpenTick;
  readonly startedMs: number;
  readonly endedMs: number;
  readonly by: string;
  readonly token: Token;
}

export type Outcome = Pick<TickReport, 'state' | 'why' | 'result'>;

/** A tick that starts later than this was missed. */
export const LATE_MS_MAX = 60_000;
/** The reason in the report of a tick that no process could run in time. */
export const MISSED = 'missed' as const;
/** A tick fails after this many lost attempts, because its job may be what kills the processes. */
const LOST_MAX = 5;
/**
 * With this many open ticks, no more can be added, and due ticks are skipped. Back-filled ticks do not count toward the
 * limit for due ticks.
 */
export const OPEN_MAX = 100;
const RECENT_MAX = 8;
const BACK_OFF_MS_MAX = 3_600_000;

/** Skips new ticks until `resume`, and holds back those that wait. A tick that runs goes on. */
export function pause(state: ScheduleState): ScheduleState {
  const open = state.open.map(({ isRequested: _, ...tick }) => tick);
  return { ...state, open, paused: true };
}

export function resume({ paused: _, ...state }: ScheduleState): ScheduleState {
  return state;
}

/**
 * Adds a tick that is due now, also while the schedule is paused. Returns its moment, too. Errors: `invalid-argument`.
 */
export function openTickNow(
  state: ScheduleState,
  wallMs: number,
): { readonly state: ScheduleState; readonly atMs: number } {
  ensureSpace(state.open.length, 1);
  let atMs = Math.floor(wallMs);
  // The moments of an expression are whole seconds.
  while (atMs % 1_000 === 0 || state.open.some((tick) => tick.atMs === atMs)) atMs++;
  const tick = { atMs, attempts: 0, failures: 0, isRequested: true };
  return { state: { ...state, open: [...state.open, tick] }, atMs };
}

/** The state of a new schedule, or of one whose expression has changed. Ticks that are due already stay due. */
export function define(
  present: ScheduleState | undefined,
  { cron, timeZone }: Expression,
  about: { readonly nowMs: number } & Pick<ScheduleState, 'by' | 'definedBy'>,
): ScheduleState {
  const { nowMs, by, definedBy } = about;
  if (present?.cron === cron && present.timeZone === timeZone && present.nextMs !== undefined) {
    return present.definedBy === definedBy ? present : { ...present, definedBy };
  }
  const isDue = present?.nextMs !== undefined && present.nextMs <= nowMs;
  // `decidedMs` includes the time of the definition, so that other processes notice if this clock was ahead.
  const decidedMs = Math.max(present?.decidedMs ?? 0, isDue ? 0 : nowMs);
  const nextMs = isDue ? present.nextMs : nextMoment({ cron, timeZone }, decidedMs);
  const defined = { cron, timeZone, nextMs, decidedMs, by, definedBy, seenMs: nowMs };
  return { version: 0, open: [], ...present, ...defined };
}

/** While a schedule is paused, a tick starts only if it was requested after the pause began. */
export function mayStart({ paused }: ScheduleState, tick: OpenTick): boolean {
  return !paused || tick.isRequested === true;
}

/**
 * Decides the ticks that are due, and starts an attempt of an open tick that `isMine`. The caller holds the lock of
 * such ticks, so their earlier attempts are over.
 */
export function start(
  present: ScheduleState,
  rules: Rules,
  nowMs: number,
  isMine: (tick: OpenTick) => boolean,
): Step & { readonly started: OpenTick | undefined } {
  const dueMs = nowMs - rules.delayMs;
  const why = present.paused ? 'paused' : MISSED;
  const decided = decide(present, dueMs, missedToRun(present, rules, dueMs), why);
  const { state, reports } = keepNewestWaiting(decided, rules);
  const isReady = (tick: OpenTick): boolean =>
    (tick.notBeforeMs ?? 0) <= nowMs && mayStart(state, tick) && isMine(tick);
  const ready = inOrder(state.open).find(isReady);
  if (!ready) return { state, reports, started: undefined };
  const others = state.open.filter((tick) => tick !== ready);
  const { atMs, attempts, refused } = ready;
  if (lostAttempts(ready) >= LOST_MAX) {
    const lost = `${LOST_MAX} processes were lost while they ran it, or blocked their event loop for longer than the TTL`;
    const about = { attempts, takenOver: LOST_MAX, refused };
    const report = { atMs, state: 'failed', why: lost, ...about } as const;
    return {
      state: { ...withAttempt(state, report), open: others },
      reports: [...reports, report],
      started: undefined,
    };
  }
  const started = { ...ready, attempts: attempts + 1, notBeforeMs: undefined };
  return { state: { ...state, open: [started, ...others] }, reports, started };
}

function withAttempt(present: ScheduleState, { state, why }: Outcome): ScheduleState {
  if (state === 'cancelled') return present;
  const recent = `${present.recent ?? ''}${state === 'failed' ? '-' : '+'}`.slice(-RECENT_MAX);
  if (state === 'failed') return { ...present, recent, lastError: why };
  return { ...present, recent, lastError: recent.includes('-') ? present.lastError : undefined };
}

/** How many attempts were lost with their process. */
function lostAttempts({ attempts, failures, left = 0 }: OpenTick): number {
  return attempts - failures - left;
}

/** Leaves an attempt to another process. */
export function handOver(present: ScheduleState, atMs: number): ScheduleState {
  const open = present.open.map((tick) =>
    tick.atMs === atMs ? { ...tick, left: (tick.left ?? 0) + 1 } : tick,
  );
  return { ...present, open };
}

/** Ends an attempt. Ticks that became due while it ran are decided by the rule for overlaps. */
export function finish(
  present: ScheduleState,
  rules: Rules,
  attempt: Attempt,
  outcome: Outcome,
): Step {
  const { endedMs } = attempt;
  const { overlap, retries, backOffMs, delayMs } = rules;
  const tick = present.open.find(({ atMs }) => atMs === attempt.tick.atMs);
  const { paused } = present;
  // If each retry opened one more tick, a job that keeps failing would build a backlog without end.
  const hasOneMore =
    overlap === 'one-more' &&
    (tick?.failures ?? 0) > 0 &&
    present.open.some((one) => one.attempts === 0 && !one.isRequested);
  const count = paused || hasOneMore || (overlap === 'skip' && !tick?.isBackfill) ? 0 : 1;
  // With `missed: 'all'`, ticks that were delayed by catching up stay undecided here, so that `start` opens them all.
  const keepsAll =
    rules.missed === 'all' && !paused && (tick?.isBackfill || isOnlyLate(present, attempt));
  const decided =
    overlap === 'allow' || keepsAll
      ? { state: present, reports: [] }
      : decide(
          present,
          endedMs - delayMs,
          count,
          paused ? 'paused' : 'the previous tick still ran',
        );
  const { state, reports } = keepNewestWaiting(decided, rules);
  // The schedule was removed and defined again while the attempt ran.
  if (!tick) return { state, reports: [...reports, reportOf(attempt, outcome)] };
  const others = state.open.filter((one) => one !== tick);
  const counted = withAttempt(state, outcome);
  if (outcome.state === 'failed' && tick.failures < retries) {
    const pauseMs = Math.min(backOffMs * 2 ** tick.failures, BACK_OFF_MS_MAX);
    const again = { ...tick, failures: tick.failures + 1, notBeforeMs: endedMs + pauseMs };
    return { state: { ...counted, open: [...others, again] }, reports };
  }
  const report = reportOf({ ...attempt, tick }, outcome);
  const doneMs = outcome.state === 'done' ? endedMs : state.doneMs;
  return { state: { ...counted, open: others, doneMs }, reports: [...reports, report] };
}

/**
 * Skips all waiting scheduled ticks but the newest, unless all have to run. Otherwise each takeover would add a waiting
 * tick.
 */
function keepNewestWaiting(step: Step, { overlap, missed }: Rules): Step {
  if (missed === 'all' || overlap === 'allow') return step;
  const { open } = step.state;
  // The moments of an expression are whole seconds, and those of `run` are not.
  const older = open
    .filter(({ atMs, attempts, isBackfill }) => attempts === 0 && !isBackfill && atMs % 1_000 === 0)
    .slice(0, -1);
  if (older.length === 0) return step;
  const why = 'a newer tick was due';
  return {
    state: { ...step.state, open: open.filter((tick) => !older.includes(tick)) },
    reports: [
      ...step.reports,
      ...older.map(({ atMs }) => ({ atMs, state: 'skipped', why }) as const),
    ],
  };
}

/** Whether a scheduled tick would have ended before the next one, if it had started on time. */
function isOnlyLate(expression: Expression, { tick, startedMs, endedMs }: Attempt): boolean {
  if (tick.failures > 0 || tick.isRequested) return false;
  const nextMs = nextMoment(expression, tick.atMs) ?? Number.POSITIVE_INFINITY;
  return tick.atMs + endedMs - startedMs < nextMs;
}

function reportOf({ tick, ...about }: Attempt, outcome: Outcome): TickReport {
  const { atMs, attempts, failures, refused } = tick;
  const takenOver = attempts - failures - 1 || undefined;
  return { atMs, ...outcome, attempts, takenOver, refused, ...about };
}

/** Regular ticks come before back-filled ticks. */
function inOrder(open: readonly OpenTick[]): readonly OpenTick[] {
  return [...open.filter((tick) => !tick.isBackfill), ...open.filter((tick) => tick.isBackfill)];
}

/** From the first to the last moment, both included. */
export interface Period {
  readonly fromMs: number;
  readonly untilMs: number;
}

/** Errors: `invalid-argument`. */
export function periodOf(dates: { readonly from: Date; readonly until: Date }): Period {
  const [fromMs, untilMs] = [Number(dates.from), Number(dates.until)];
  if (fromMs > 0 && fromMs <= untilMs) return { fromMs, untilMs };
  const text = 'backfill: expected two dates since 1970, the earlier one first';
  throw invalidArgument(text);
}

/**
 * Opens the moments of a period that have passed and never started, and returns them, too. `reports` is the history of
 * the period, and must be read after the state. Errors: `invalid-argument`.
 */
export function backfill(
  present: ScheduleState,
  { fromMs, untilMs }: Period,
  about: { readonly nowMs: number; readonly reports: readonly TickReport[] },
): { readonly state: ScheduleState; readonly added: readonly number[] } {
  const { open, forgottenMs = 0, nextMs = Number.POSITIVE_INFINITY } = present;
  if (fromMs <= forgottenMs) {
    const text = `ticks up to ${new Date(forgottenMs).toISOString()} may have run, but their history was removed (see the option historyMax): begin after it`;
    throw invalidArgument(text);
  }
  const lastMs = Math.min(untilMs, about.nowMs, nextMs - 1);
  const moments = momentsOf(present, { fromMs, untilMs: lastMs });
  const started = about.reports.filter(
    ({ state, attempts }) => state !== 'skipped' && attempts !== 0,
  );
  const known = new Set([...open, ...started].map(({ atMs }) => atMs));
  const added = moments.filter((atMs) => !known.has(atMs));
  if (added.length === 0) return { state: present, added };
  ensureSpace(open.length, added.length);
  const ticks = added.map((atMs) => ({
    atMs,
    attempts: 0,
    failures: 0,
    isBackfill: true,
    isRequested: true,
  }));
  return { state: { ...present, open: [...open, ...ticks] }, added };
}

function ensureSpace(count: number, added: number): void {
  if (count + added <= OPEN_MAX) return;
  const text = `${count} ticks are waiting or running, and at most ${OPEN_MAX} can: try again when they have ended`;
  throw invalidArgument(text);
}

function momentsOf(expression: Expression, { fromMs, untilMs }: Period): number[] {
  const moments: number[] = [];
  for (let atMs = nextMoment(expression, fromMs - 1); atMs !== undefined && atMs <= untilMs; ) {
    if (moments.length === OPEN_MAX) {
      const text = `this period has more than ${OPEN_MAX} ticks: end it before ${new Date(atMs).toISOString()}, and continue from there afterwards`;
      throw invalidArgument(text);
    }
    moments.push(atMs);
    atMs = nextMoment(expression, atMs);
  }
  return moments;
}

/** How many of the ticks up to `dueMs` run, if no other attempt ran when they became due. */
function missedToRun(state: ScheduleState, rules: Rules, dueMs: number): number {
  const { missed, missedMax } = rules;
  if (state.paused || state.nextMs === undefined || state.nextMs > dueMs) return 0;
  const open = state.open.filter((tick) => !tick.isBackfill);
  if (open.length >= OPEN_MAX) return 0;
  if (missed === 'all') return Math.min(missedMax, OPEN_MAX - open.length);
  if (missed === 'once' || state.nextMs >= dueMs - LATE_MS_MAX) return 1;
  const newest = newestMoments(state, dueMs, 1)[0] ?? 0;
  return newest >= dueMs - LATE_MS_MAX ? 1 : 0;
}

/** Opens the newest `count` of the ticks up to `dueMs`, and skips the others. */
function decide(present: ScheduleState, dueMs: number, count: number, why: string): Step {
  const { nextMs, open } = present;
  if (nextMs === undefined || nextMs > dueMs) return { state: present, reports: [] };
  // Searching backwards takes a millisecond for each moment, and usually none was missed.
  const hasMissed = (nextMoment(present, nextMs) ?? Number.POSITIVE_INFINITY) <= dueMs;
  const newest = hasMissed ? newestMoments(present, dueMs, count + 1) : [];
  const later = newest.filter((atMs) => atMs > nextMs);
  const due = [nextMs, ...later];
  const opened = count === 0 ? [] : due.slice(-count);
  const lastSkippedMs = due.at(-count - 1);
  const decidedMs = due.at(-1)!;
  const state = {
    ...present,
    nextMs: nextMoment(present, decidedMs),
    decidedMs,
    open: [...open, ...opened.map((atMs) => ({ atMs, attempts: 0, failures: 0 }))],
  };
  if (lastSkippedMs === undefined) return { state, reports: [] };
  const untilMs = lastSkippedMs === nextMs ? undefined : lastSkippedMs;
  return { state, reports: [{ atMs: nextMs, untilMs, state: 'skipped', why }] };
}
