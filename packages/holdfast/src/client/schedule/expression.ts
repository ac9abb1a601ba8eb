/**
 * Computes the run times for a cron expression or interval. We only use `croner` for date
 * calculations, not for timers.
 *
 * A fixed time runs once on days when daylight saving time starts or ends. If 02:30 doesn't exist,
 * it runs at 03:00, and if it occurs twice, it only runs the first time. Expressions with a
 * wildcard or a step in the hour or minute field just follow the local clock.
 *
 * We convert fixed times to the time zone ourselves, because `croner` drops a skipped time if the
 * clocks jump into the next day, as they do in Greenland.
 */

import { Cron } from 'croner';
import { type Duration, parseDuration } from '../../model/duration.ts';
import { invalidArgument } from '../../model/errors.ts';
import { checkOptions } from '../../model/options.ts';
import { DAY_MS, firstMomentAt, isTimeZone, offsetAt } from './time-zones.ts';

/**
 * A cron expression, or an interval such as `{ every: '5m' }`. Intervals are aligned to the Unix
 * epoch, so all processes agree on the run times.
 */
export type Recurrence = string | { readonly every: Duration };

export interface Expression {
  /** The cron expression, or an interval written as `@every 5m`. */
  readonly cron: string;
  readonly timeZone: string;
}

/** A run that hasn't started this long after it was due is late. */
export const LATE_MS_MAX = 60_000;

/** The cache is limited because each parsed expression takes 85 KB. */
const PARSED_MAX = 50;
const PARSED = new Map<string, Cron>();

const EVERY = '@every ';

export function cronOf(when: Recurrence): string {
  if (typeof when !== 'object' || when === null) return when;
  checkOptions(when, { every: true });
  return `${EVERY}${when.every}${typeof when.every === 'number' ? 'ms' : ''}`;
}

/**
 * Returns the interval in milliseconds, or `undefined` for a cron expression. Throws
 * `invalid-argument` unless the interval is a positive whole number of seconds.
 */
export function intervalMsOf({ cron }: Expression): number | undefined {
  if (!cron.startsWith(EVERY)) return undefined;
  const ms = Math.round(parseDuration(cron.slice(EVERY.length), 'every'));
  if (ms > 0 && ms % 1_000 === 0) return ms;
  throw invalidArgument(`every: expected whole seconds, such as '30s' or '5m', got ${ms} ms`);
}

/** Whether a cron expression names its times of day without a wildcard or a step. */
export function isFixedTime({ cron }: Expression): boolean {
  const fields = cron.trim().split(/\s+/);
  const time = fields.slice(0, fields.length > 5 ? 3 : 2).join(' ');
  return !/[*/?]|@hourly/i.test(time);
}

function parse({ cron, timeZone }: Expression): Cron {
  const id = JSON.stringify([timeZone, cron]);
  const known = PARSED.get(id);
  if (known) return known;
  const parsed = new Cron(cron, { timezone: timeZone, paused: true });
  if (PARSED.size >= PARSED_MAX) PARSED.clear();
  PARSED.set(id, parsed);
  return parsed;
}

/** Returns the first run time after `afterMs`, or `undefined` if there isn't one. */
export function nextMoment(expression: Expression, afterMs: number): number | undefined {
  const intervalMs = intervalMsOf(expression);
  if (intervalMs) return (Math.floor(afterMs / intervalMs) + 1) * intervalMs;
  if (!isFixedTime(expression)) return nextMatch(expression, afterMs);
  const { cron, timeZone } = expression;
  let localMs: number | undefined = afterMs + offsetAt(timeZone, afterMs);
  for (;;) {
    localMs = nextMatch({ cron, timeZone: 'UTC' }, localMs);
    if (localMs === undefined) return undefined;
    const atMs = firstMomentAt(timeZone, localMs);
    if (atMs > afterMs) return atMs;
  }
}

/** Returns up to `count` of the latest run times at or before `untilMs`, oldest first. */
export function newestMoments(expression: Expression, untilMs: number, count: number): number[] {
  const moments: number[] = [];
  for (let limitMs = untilMs; moments.length < count;) {
    const atMs = newestMoment(expression, limitMs);
    if (atMs === undefined) break;
    moments.unshift(atMs);
    limitMs = atMs - 1;
  }
  return moments;
}

function newestMoment(expression: Expression, untilMs: number): number | undefined {
  const intervalMs = intervalMsOf(expression);
  if (intervalMs) return Math.floor(untilMs / intervalMs) * intervalMs;
  if (!isFixedTime(expression)) return newestMatch(expression, untilMs);
  const { cron, timeZone } = expression;
  // Use the larger of today's and yesterday's UTC offsets, in case the clocks were just set back.
  const offsetMs = Math.max(offsetAt(timeZone, untilMs), offsetAt(timeZone, untilMs - DAY_MS));
  for (let limitMs = untilMs + offsetMs; ;) {
    const localMs = newestMatch({ cron, timeZone: 'UTC' }, limitMs);
    if (localMs === undefined) return undefined;
    const atMs = firstMomentAt(timeZone, localMs);
    if (atMs <= untilMs) return atMs;
    limitMs = localMs - 1;
  }
}

function nextMatch(expression: Expression, afterMs: number): number | undefined {
  return parse(expression).nextRun(new Date(afterMs))?.getTime();
}

function newestMatch(expression: Expression, untilMs: number): number | undefined {
  // `previousRuns` excludes its start time and ignores milliseconds.
  const before = new Date(Math.floor(untilMs / 1_000) * 1_000 + 1_000);
  return parse(expression).previousRuns(1, before)[0]?.getTime();
}

/**
 * Returns the first run time after `nowMs`. Throws `invalid-argument` if the expression or time
 * zone is invalid, or if no future time matches.
 */
export function firstRunAfter(expression: Expression, nowMs: number): number {
  const { cron, timeZone } = expression;
  if (typeof cron !== 'string')
    throw invalidArgument(`Expected a cron expression, but got ${String(cron)}.`);
  if (intervalMsOf(expression)) return nextMoment(expression, nowMs)!;
  checkDialect(cron);
  if (!isTimeZone(timeZone)) {
    throw invalidArgument(
      `Unknown time zone ${JSON.stringify(timeZone)}. Use an IANA name such as "Europe/Berlin".`,
    );
  }
  let next: number | undefined;
  try {
    next = nextMoment(expression, nowMs);
  } catch (error) {
    const why = (error as Error).message.replace(/^\w+: /, '');
    throw invalidArgument(`${JSON.stringify(cron)} is not a valid cron expression: ${why}`);
  }
  if (next === undefined)
    throw invalidArgument(
      `The cron expression ${JSON.stringify(cron)} doesn't match any time in the future.`,
    );
  return next;
}

/**
 * Rejects two forms that `croner` accepts, but interprets differently than their author would
 * expect.
 */
function checkDialect(cron: string): void {
  const fields = cron.trim().split(/\s+/);
  const problem = `${JSON.stringify(cron)} is not a valid cron expression`;
  if (cron.includes(':'))
    throw invalidArgument(`${problem}. To run at 02:30, for example, use "30 2 * * *".`);
  if (fields.length === 6 && fields[4] === '?') {
    throw invalidArgument(
      `${problem}. It looks like AWS syntax, which ends with the year, but here a six-field expression starts with the seconds. Remove the last field.`,
    );
  }
}
