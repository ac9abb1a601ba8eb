/**
 * Computes the run times for a cron expression or interval. We only use `croner` for date
 * calculations, not for timers.
 *
 * A fixed time runs once on days when daylight saving time starts or ends. If 02:30 doesn't exist,
 * it runs at 03:00, and if it occurs twice, it only runs the first time. Expressions with a
 * wildcard or a step in the hour or minute field just follow the local clock.
 */

import { Cron } from 'croner';
import { type Duration, parseDuration } from '../../model/duration.ts';
import { invalidArgument } from '../../model/errors.ts';
import { checkOptions } from '../../model/options.ts';

/**
 * A cron expression, or an interval such as `{ every: '5m' }`. Intervals are aligned to the Unix
 * epoch, so all processes agree on the run times.
 */
export type Recurrence = string | { readonly every: Duration };

export interface Expression {
  /** An interval has the form `@every 5m`. */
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

function idOf({ cron, timeZone }: Expression): string {
  return JSON.stringify([timeZone, cron]);
}

function parse(expression: Expression): Cron {
  const id = idOf(expression);
  const known = PARSED.get(id);
  if (known) return known;
  const { cron, timeZone } = expression;
  const parsed = new Cron(cron, { timezone: timeZone, paused: true, fixedTimeRule: 'no-wildcard' });
  if (PARSED.size >= PARSED_MAX) PARSED.clear();
  PARSED.set(id, parsed);
  return parsed;
}

/** Returns the first run time after `afterMs`, or `undefined` if there isn't one. */
export function nextMoment(expression: Expression, afterMs: number): number | undefined {
  const intervalMs = intervalMsOf(expression);
  if (intervalMs) return (Math.floor(afterMs / intervalMs) + 1) * intervalMs;
  return parse(expression).nextRun(new Date(afterMs))?.getTime();
}

/** Returns up to `count` of the latest run times at or before `untilMs`, oldest first. */
export function newestMoments(expression: Expression, untilMs: number, count: number): number[] {
  const intervalMs = intervalMsOf(expression);
  if (intervalMs) {
    const first = Math.floor(untilMs / intervalMs) - count + 1;
    return Array.from({ length: count }, (_, index) => (first + index) * intervalMs);
  }
  // `previousRuns` excludes its start time and ignores milliseconds.
  const before = new Date(Math.floor(untilMs / 1_000) * 1_000 + 1_000);
  return parse(expression)
    .previousRuns(count, before)
    .map((date) => date.getTime())
    .reverse();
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
  // Validating a time zone is slow, so skip it for cached expressions, whose zone has been used
  // before.
  const isKnown = PARSED.has(idOf(expression));
  if (!isKnown && !isTimeZone(timeZone)) {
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

function isTimeZone(name: unknown): boolean {
  try {
    new Intl.DateTimeFormat('en', { timeZone: name as string });
    return typeof name === 'string';
  } catch {
    return false;
  }
}
