/**
 * The moments of a cron expression. Only the arithmetic of `croner` is used, not its timers.
 *
 * At a change of clocks, a fixed time runs once: 02:30 runs at 03:00 on the day on which it does not exist, and
 * only the first time on the day on which it exists twice. Expressions with a wildcard or a step in the hours or
 * minutes follow the clock.
 */

import { Cron } from 'croner';
import { type Duration, parseDuration } from '../../model/duration.ts';
import { invalidArgument } from '../../model/errors.ts';
import { checkOptions } from '../../model/options.ts';

/** A cron expression, or an interval. Intervals count from 1970 in UTC, so all processes agree on the runs. */
export type Recurrence = string | { readonly every: Duration };

export interface Expression {
  /** An interval has the form `@every 5m`. */
  readonly cron: string;
  readonly timeZone: string;
}

/** A run that hasn't started this long after it was due is late. */
export const LATE_MS_MAX = 60_000;

/** A parsed expression takes 85 KB, so only some are kept. */
const PARSED_MAX = 50;
const PARSED = new Map<string, Cron>();

const EVERY = '@every ';

export function cronOf(when: Recurrence): string {
  if (typeof when !== 'object' || when === null) return when;
  checkOptions(when, { every: true });
  return `${EVERY}${when.every}${typeof when.every === 'number' ? 'ms' : ''}`;
}

/** Undefined for a cron expression. Errors: `invalid-argument`. */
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

/** Returns the first moment after `afterMs`, or `undefined` if there is none. */
export function nextMoment(expression: Expression, afterMs: number): number | undefined {
  const intervalMs = intervalMsOf(expression);
  if (intervalMs) return (Math.floor(afterMs / intervalMs) + 1) * intervalMs;
  return parse(expression).nextRun(new Date(afterMs))?.getTime();
}

/** Returns the newest moments up to `untilMs`, at most `count` of them, the oldest first. */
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
 * Returns the first moment after `nowMs`. Errors: `invalid-argument` if the expression or the time zone is invalid, or
 * if no future time matches.
 */
export function firstRunAfter(expression: Expression, nowMs: number): number {
  const { cron, timeZone } = expression;
  if (typeof cron !== 'string')
    throw invalidArgument(`expected a cron expression, got ${String(cron)}`);
  if (intervalMsOf(expression)) return nextMoment(expression, nowMs)!;
  checkDialect(cron);
  // Checking a time zone is slow, and the cache contains only expressions whose zone was used before.
  const isKnown = PARSED.has(idOf(expression));
  if (!isKnown && !isTimeZone(timeZone)) {
    throw invalidArgument(
      `there is no time zone ${JSON.stringify(timeZone)}: use a name like "Europe/Berlin"`,
    );
  }
  let next: number | undefined;
  try {
    next = nextMoment(expression, nowMs);
  } catch (error) {
    const why = (error as Error).message.replace(/^\w+: /, '');
    throw invalidArgument(`${JSON.stringify(cron)} is not a cron expression: ${why}`);
  }
  if (next === undefined)
    throw invalidArgument(`${JSON.stringify(cron)} has no moment in the future`);
  return next;
}

/** Refuses two forms that `croner` accepts with a meaning that their author does not expect. */
function checkDialect(cron: string): void {
  const fields = cron.trim().split(/\s+/);
  const problem = `${JSON.stringify(cron)} is not a cron expression`;
  if (cron.includes(':')) throw invalidArgument(`${problem}: write 02:30 as "30 2 * * *"`);
  if (fields.length === 6 && fields[4] === '?') {
    throw invalidArgument(
      `${problem}: six fields begin with the second, and do not end with the year as on AWS; remove the last field`,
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
