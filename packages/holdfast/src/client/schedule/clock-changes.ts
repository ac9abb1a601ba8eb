/**
 * Finds days when a schedule won't run because daylight saving time skips the hour it runs in. This
 * only affects expressions with a wildcard or a step, such as every 15 minutes from 02:00 to 02:59.
 * See `expression.ts`.
 */
import { type Expression, intervalMsOf, nextMoment } from './expression.ts';

interface ClockChange {
  readonly atMs: number;
  /** The UTC offset before and after the change, in milliseconds. */
  readonly beforeMs: number;
  readonly afterMs: number;
}

const MINUTE_MS = 60_000;
const DAY_MS = 86_400_000;
/** No time zone changes its clocks twice within this period. */
const STEP_MS = 14 * DAY_MS;
const KEPT_MAX = 50;
/** Caches the changes by zone and year, because it takes a millisecond to find them. */
const FOUND = new Map<string, readonly ClockChange[]>();

/**
 * Returns the first day within a year of `nowMs` whose runs are all skipped, such as `2027-03-28`.
 */
export function findDayWithoutRun(expression: Expression, nowMs: number): string | undefined {
  if (intervalMsOf(expression)) return undefined;
  for (const { atMs, beforeMs, afterMs } of changesFrom(expression.timeZone, nowMs)) {
    const day = Math.floor((atMs + afterMs) / DAY_MS) * DAY_MS;
    const hasRunIn = (timeZone: string, fromMs: number, untilMs: number): boolean =>
      (nextMoment({ ...expression, timeZone }, fromMs - 1) ?? untilMs) < untilMs;
    if (hasRunIn(expression.timeZone, day - beforeMs, day + DAY_MS - afterMs)) continue;
    // UTC never skips an hour, so it tells us whether this day would normally have a run.
    if (hasRunIn('UTC', day, day + DAY_MS)) return new Date(day).toISOString().slice(0, 10);
  }
  return undefined;
}

function changesFrom(timeZone: string, nowMs: number): readonly ClockChange[] {
  const year = new Date(nowMs).getUTCFullYear();
  const id = `${timeZone} ${year}`;
  let changes = FOUND.get(id);
  if (!changes) {
    changes = findChanges(timeZone, Date.UTC(year, 0, 1), Date.UTC(year + 2, 0, 1));
    if (FOUND.size >= KEPT_MAX) FOUND.clear();
    FOUND.set(id, changes);
  }
  return changes.filter(({ atMs }) => atMs > nowMs && atMs < nowMs + 366 * DAY_MS);
}

function findChanges(timeZone: string, fromMs: number, untilMs: number): ClockChange[] {
  const format = new Intl.DateTimeFormat('en', { timeZone, timeZoneName: 'longOffset' });
  const offsetAt = (atMs: number): number => {
    // The format is `1/1/2027, GMT+01:00`, with just `GMT` for a zero offset.
    const [, sign = '+', hours = 0, minutes = 0] =
      /GMT(.)(\d+):(\d+)/.exec(format.format(atMs)) ?? [];
    const offsetMs = (Number(hours) * 60 + Number(minutes)) * MINUTE_MS;
    return sign === '+' ? offsetMs : -offsetMs;
  };
  const changes: ClockChange[] = [];
  for (let beginMs = fromMs; beginMs < untilMs; beginMs += STEP_MS) {
    let [lowMs, highMs] = [beginMs, beginMs + STEP_MS];
    const [beforeMs, afterMs] = [offsetAt(lowMs), offsetAt(highMs)];
    if (beforeMs === afterMs) continue;
    while (highMs - lowMs > MINUTE_MS) {
      const middleMs = lowMs + Math.floor((highMs - lowMs) / 2 / MINUTE_MS) * MINUTE_MS;
      if (offsetAt(middleMs) === beforeMs) lowMs = middleMs;
      else highMs = middleMs;
    }
    changes.push({ atMs: highMs, beforeMs, afterMs });
  }
  return changes;
}
