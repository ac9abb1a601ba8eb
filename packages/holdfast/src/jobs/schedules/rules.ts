/**
 * Pure functions that handle schedule changes, missed runs, overlapping runs, and pausing.
 *
 * A "moment" is a time that matches the cron expression. Once a moment is due, it's "decided": we
 * either open a run for it or skip it. `decidedMs` increases monotonically, so no moment can come
 * due twice.
 */
import {
  type Expression,
  LATE_MS_MAX,
  newestMoments,
  nextMoment,
} from '../../client/schedule/expression.ts';

/** A schedule's policies. They aren't stored, so each process applies its own. */
export interface Rules {
  readonly missed: 'skip' | 'once' | 'all';
  /** With `all`: how many missed runs to catch up on, at most. */
  readonly missedMax: number;
  readonly overlap: 'skip' | 'one-more' | 'cancel' | 'allow';
  /** How many runs the history keeps. */
  readonly historyMax: number;
}

/** How far a schedule has progressed. */
export interface Moments extends Expression {
  /** The first undecided moment, or `undefined` if the expression never matches again. */
  readonly nextMs?: number | undefined;
  /**
   * The most recently decided moment, or the time when the schedule was defined if that's later.
   */
  readonly decidedMs: number;
  readonly paused?: boolean | undefined;
}

export interface Situation {
  /** The moments up to this time are due. */
  readonly dueMs: number;
  /** How many runs are in progress or waiting. */
  readonly openCount: number;
  /** Whether the moments came due while the previous run was in progress. */
  readonly isOverlapping: boolean;
}

/** A run, and how long its current attempt has been going. */
interface AwaitedRun {
  readonly run: { atMs: number; failures: number; isRequested?: boolean | undefined };
  readonly ranMs: number;
}

interface Decision<M> {
  readonly moments: M;
  readonly opened: readonly number[];
  /** The first and the last skipped moment. */
  readonly skipped?: {
    readonly atMs: number;
    readonly untilMs: number | undefined;
    readonly why: string;
  };
}

/** With this many open runs, due runs are skipped. */
export const OPEN_MAX = 100;
const MISSED = 'missed';
export const REPLACED = 'a newer run was due';
const OVERLAPPED = 'the previous run was still in progress';

/**
 * Applies a new expression from now on. Runs that are already due stay due. Returns `present` if
 * nothing changed.
 */
export function redefine(
  present: Moments | undefined,
  { cron, timeZone }: Expression,
  nowMs: number,
): Moments {
  if (present?.cron === cron && present.timeZone === timeZone && present.nextMs !== undefined)
    return present;
  const isDue = present?.nextMs !== undefined && present.nextMs <= nowMs;
  // Include the definition time in `decidedMs`, so that other processes can tell if this clock was
  // ahead.
  const decidedMs = Math.max(present?.decidedMs ?? 0, isDue ? 0 : nowMs);
  return {
    cron,
    timeZone,
    decidedMs,
    nextMs: isDue ? present.nextMs : nextMoment({ cron, timeZone }, decidedMs),
  };
}

/** Opens runs for as many of the latest due moments as the rules allow, and skips the rest. */
export function decideRuns<M extends Moments>(
  present: M,
  rules: Rules,
  situation: Situation,
): Decision<M> {
  const { nextMs, paused } = present;
  const { dueMs, isOverlapping } = situation;
  if (nextMs === undefined || nextMs > dueMs) return { moments: present, opened: [] };
  const count = countToRun(present, rules, situation);
  // Searching backward costs about a millisecond per moment, so only do it if a run was missed.
  const hasMissed = (nextMoment(present, nextMs) ?? Infinity) <= dueMs;
  const newest = hasMissed ? newestMoments(present, dueMs, count + 1) : [];
  const due = [nextMs, ...newest.filter((atMs) => atMs > nextMs)];
  const decidedMs = due.at(-1)!;
  const moments = { ...present, nextMs: nextMoment(present, decidedMs), decidedMs };
  const opened = count === 0 ? [] : due.slice(-count);
  const lastSkippedMs = due.at(-count - 1);
  if (lastSkippedMs === undefined) return { moments, opened };
  const unlessPaused = isOverlapping ? OVERLAPPED : MISSED;
  const why = paused ? 'paused' : unlessPaused;
  return {
    moments,
    opened,
    skipped: { atMs: nextMs, untilMs: lastSkippedMs === nextMs ? undefined : lastSkippedMs, why },
  };
}

/** How many of the newest due moments may become runs. */
function countToRun(
  present: Moments,
  rules: Rules,
  { dueMs, openCount, isOverlapping }: Situation,
): number {
  if (present.paused || openCount >= OPEN_MAX) return 0;
  if (isOverlapping) return rules.overlap === 'skip' ? 0 : 1;
  if (rules.missed === 'all') return Math.min(rules.missedMax, OPEN_MAX - openCount);
  if (rules.missed === 'once') return 1;
  // With `missed: 'skip'`, the latest run only starts if it's on time. If the earliest due run is
  // on time, we can skip the slow search for the latest.
  const isOnTime = (atMs = 0): boolean => atMs >= dueMs - LATE_MS_MAX;
  return isOnTime(present.nextMs) || isOnTime(newestMoments(present, dueMs, 1)[0]) ? 1 : 0;
}

/**
 * With `missed: 'all'`, a late run doesn't count as overlapping if starting on time would have let
 * it finish before the next one.
 */
export function isCatchingUp(present: Moments, rules: Rules, { run, ranMs }: AwaitedRun): boolean {
  if (rules.missed !== 'all' || present.paused || run.failures > 0 || run.isRequested) return false;
  return run.atMs + ranMs < (nextMoment(present, run.atMs) ?? Infinity);
}

/** Returns the waiting runs that a newer run replaces. `open` must be sorted oldest first. */
export function findReplaced<T extends { readonly atMs: number; readonly attempts: number }>(
  open: readonly T[],
  { overlap, missed }: Rules,
): T[] {
  if (missed === 'all' || overlap === 'allow') return [];
  return open.filter(({ atMs, attempts }) => attempts === 0 && isScheduled(atMs)).slice(0, -1);
}

/** Picks an unused timestamp for a manually triggered extra run. */
export function findExtraMoment(nowMs: number, taken: readonly number[]): number {
  let atMs = Math.floor(nowMs);
  while (isScheduled(atMs) || taken.includes(atMs)) atMs++;
  return atMs;
}

/** Scheduled runs always fall on a whole second, and extra runs never do. */
function isScheduled(atMs: number): boolean {
  return atMs % 1_000 === 0;
}
