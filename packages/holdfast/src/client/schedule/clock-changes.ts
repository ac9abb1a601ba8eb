/**
 * Finds days when a schedule won't run because daylight saving time skips the hour it runs in. This
 * only affects expressions with a wildcard or a step, such as every 15 minutes from 02:00 to 02:59.
 * See `expression.ts`.
 */
import { type Expression, intervalMsOf, isFixedTime, nextMoment } from './expression.ts';
import { type ClockChange, DAY_MS, findChanges } from './time-zones.ts';

const KEPT_MAX = 50;
/** Caches the changes by zone and year, because it takes a millisecond to find them. */
const FOUND = new Map<string, readonly ClockChange[]>();

/**
 * Returns the first day within a year of `nowMs` whose runs are all skipped, such as `2027-03-28`.
 */
export function findDayWithoutRun(expression: Expression, nowMs: number): string | undefined {
  if (intervalMsOf(expression) || isFixedTime(expression)) return undefined;
  for (const { atMs, beforeMs, afterMs } of changesFrom(expression.timeZone, nowMs)) {
    const day = Math.floor((atMs + beforeMs) / DAY_MS) * DAY_MS;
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
