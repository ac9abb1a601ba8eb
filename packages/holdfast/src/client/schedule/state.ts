/**
 * The state of a schedule, and the steps that change it. The steps are pure; each is stored in one transaction.
 *
 * A tick is one moment of a schedule, and `rules.ts` decides which ticks run. A tick has these states:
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
import type { Expression } from './expression.ts';
import {
  decideTicks,
  findExtraMoment,
  findReplaced,
  findRetryPauseMs,
  isCatchingUp,
  type Moments,
  OPEN_MAX,
  REPLACED,
  type Rules,
  redefine,
  type Situation,
} from './rules.ts';

export interface OpenTick {
  /** The scheduled moment, in ms since 1970. It identifies the tick. */
  readonly atMs: number;
  /** How many attempts have started. */
  readonly attempts: number;
  /** How many of them have failed. The others were lost with their process. */
  readonly failures: number;
  /** The next attempt starts after this time. */
  readonly notBeforeMs?: number | undefined;
  /** The attempt began with `atMostOnce`, which also binds processes that lack the option. */
  readonly isAtMostOnce?: boolean | undefined;
  /** A caller has asked for this tick since the last `pause`, so it starts even while the schedule is paused. */
  readonly isRequested?: boolean | undefined;
  /** How many attempts came back after the loss of their lock, and were refused. */
  readonly refused?: number | undefined;
  /** How many attempts were handed over to another process, as at a shutdown. */
  readonly left?: number | undefined;
}

export interface ScheduleState extends Moments {
  /** The version of the engine record that stores this state. It rises with each change. */
  readonly version: number;
  readonly open: readonly OpenTick[];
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
  /** What the work returned, as JSON. A result above 1,000 characters is truncated and stored as a JSON string. */
  readonly result?: string | undefined;
}

export interface Step {
  readonly state: ScheduleState;
  readonly reports: readonly TickReport[];
}

/** An attempt that has ended. */
export interface Attempt {
  /** The tick as it was when the attempt started. */
  readonly tick: OpenTick;
  readonly startedMs: number;
  readonly endedMs: number;
  readonly by: string;
  readonly token: Token;
}

export type Outcome = Pick<TickReport, 'state' | 'why' | 'result'>;

/** A tick fails after this many lost attempts, because its work may be what kills the processes. */
const LOST_MAX = 5;
const RECENT_MAX = 8;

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
  if (state.open.length >= OPEN_MAX) {
    const text = `${OPEN_MAX} ticks are waiting or running, and no more can: try again when they have ended`;
    throw invalidArgument(text);
  }
  const atMs = findExtraMoment(
    wallMs,
    state.open.map((tick) => tick.atMs),
  );
  const tick = { atMs, attempts: 0, failures: 0, isRequested: true };
  return { state: { ...state, open: [...state.open, tick] }, atMs };
}

/** The state of a new schedule, or of one whose expression has changed. Ticks that are due already stay due. */
export function define(
  present: ScheduleState | undefined,
  expression: Expression,
  about: { readonly nowMs: number } & Pick<ScheduleState, 'by' | 'definedBy'>,
): ScheduleState {
  const { nowMs, by, definedBy } = about;
  const moments = redefine(present, expression, nowMs);
  if (moments === present)
    return present.definedBy === definedBy ? present : { ...present, definedBy };
  return { version: 0, open: [], ...present, ...moments, by, definedBy, seenMs: nowMs };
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
  const decided = decide(present, rules, { dueMs: nowMs, isOverlapping: false });
  const { state, reports } = keepNewestWaiting(decided, rules);
  const isReady = (tick: OpenTick): boolean =>
    (tick.notBeforeMs ?? 0) <= nowMs && mayStart(state, tick) && isMine(tick);
  const ready = state.open.find(isReady);
  if (!ready) return { state, reports, started: undefined };
  const others = state.open.filter((tick) => tick !== ready);
  const { atMs, attempts, refused } = ready;
  const reason = findReasonToGiveUp(ready);
  if (reason) {
    const report = { atMs, state: 'failed', attempts, refused, ...reason } as const;
    return {
      state: { ...withAttempt(state, report), open: others },
      reports: [...reports, report],
      started: undefined,
    };
  }
  const started = {
    ...ready,
    attempts: attempts + 1,
    notBeforeMs: undefined,
    isAtMostOnce: rules.atMostOnce || undefined,
  };
  return { state: { ...state, open: [started, ...others] }, reports, started };
}

/** Adds the outcome of an attempt to `recent` and `lastError`. */
function withAttempt(present: ScheduleState, { state, why }: Outcome): ScheduleState {
  if (state === 'cancelled') return present;
  const recent = `${present.recent ?? ''}${state === 'failed' ? '-' : '+'}`.slice(-RECENT_MAX);
  if (state === 'failed') return { ...present, recent, lastError: why };
  return { ...present, recent, lastError: recent.includes('-') ? present.lastError : undefined };
}

/** Why a tick whose attempts have ended without an outcome gets no further one. */
function findReasonToGiveUp(tick: OpenTick): Pick<TickReport, 'why' | 'takenOver'> | undefined {
  const { attempts, failures, left = 0, isAtMostOnce } = tick;
  if (isAtMostOnce)
    return { why: 'its attempt was interrupted, and atMostOnce forbids another one' };
  if (attempts - failures - left < LOST_MAX) return undefined;
  const why = `${LOST_MAX} processes were lost while they ran it, or blocked their event loop for longer than the TTL`;
  return { why, takenOver: LOST_MAX };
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
  const { retries, backOffMs } = rules;
  const tick = present.open.find(({ atMs }) => atMs === attempt.tick.atMs);
  const decided = decideOverlapped(present, rules, attempt);
  const { state, reports } = keepNewestWaiting(decided, rules);
  // The schedule was removed and defined again while the attempt ran.
  if (!tick) return { state, reports: [...reports, reportOf(attempt, outcome)] };
  const others = state.open.filter((one) => one !== tick);
  const counted = withAttempt(state, outcome);
  if (outcome.state === 'failed' && tick.failures < retries) {
    const pauseMs = findRetryPauseMs(backOffMs, tick.failures);
    const again = { ...tick, failures: tick.failures + 1, notBeforeMs: endedMs + pauseMs };
    return { state: { ...counted, open: [...others, again] }, reports };
  }
  const report = reportOf({ ...attempt, tick }, outcome);
  const doneMs = outcome.state === 'done' ? endedMs : state.doneMs;
  return { state: { ...counted, open: others, doneMs }, reports: [...reports, report] };
}

/** Decides the moments that became due while the attempt ran. */
function decideOverlapped(present: ScheduleState, rules: Rules, attempt: Attempt): Step {
  const { tick, startedMs, endedMs } = attempt;
  const undecided = { state: present, reports: [] };
  if (rules.overlap === 'allow') return undecided;
  // With `missed: 'all'`, ticks that were delayed by catching up stay undecided here, so that `start` opens them all.
  if (isCatchingUp(present, rules, { tick, ranMs: endedMs - startedMs })) return undecided;
  // If each retry opened one more tick, work that keeps failing would build a backlog without end.
  const isRetry = present.open.some((one) => one.atMs === tick.atMs && one.failures > 0);
  const hasOneMore = present.open.some((one) => one.attempts === 0 && !one.isRequested);
  const overlap = rules.overlap === 'one-more' && isRetry && hasOneMore ? 'skip' : rules.overlap;
  const situation = { dueMs: endedMs, isOverlapping: true };
  return decide(present, { ...rules, overlap }, situation);
}

/**
 * Skips all waiting scheduled ticks but the newest, unless all have to run. Otherwise each takeover would add a waiting
 * tick.
 */
function keepNewestWaiting(step: Step, rules: Rules): Step {
  const { open } = step.state;
  const older = findReplaced(open, rules);
  if (older.length === 0) return step;
  return {
    state: { ...step.state, open: open.filter((tick) => !older.includes(tick)) },
    reports: [
      ...step.reports,
      ...older.map(({ atMs }) => ({ atMs, state: 'skipped', why: REPLACED }) as const),
    ],
  };
}

function reportOf({ tick, ...about }: Attempt, outcome: Outcome): TickReport {
  const { atMs, attempts, failures, refused } = tick;
  const lostCount = attempts - failures - 1;
  const takenOver = lostCount === 0 ? undefined : lostCount;
  return { atMs, ...outcome, attempts, takenOver, refused, ...about };
}

/** Adds the ticks that the rules open to the state, and reports those that they skip. */
function decide(
  present: ScheduleState,
  rules: Rules,
  situation: Omit<Situation, 'openCount'>,
): Step {
  const { open } = present;
  const { moments, opened, skipped } = decideTicks(present, rules, {
    ...situation,
    openCount: open.length,
  });
  const ticks = opened.map((atMs) => ({ atMs, attempts: 0, failures: 0 }));
  return {
    state: ticks.length === 0 ? moments : { ...moments, open: [...open, ...ticks] },
    reports: skipped ? [{ ...skipped, state: 'skipped' }] : [],
  };
}
