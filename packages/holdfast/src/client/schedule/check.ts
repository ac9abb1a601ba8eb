/** Validates when a schedule runs, for both `locks.schedule` and `holdfast.schedule`. */
import { invalidArgument } from '../../model/errors.ts';
import type { Log } from '../log.ts';
import { findDayWithoutRun } from './clock-changes.ts';
import { cronOf, type Expression, firstRunAfter, type Recurrence } from './expression.ts';

interface Timing {
  readonly name: string;
  readonly when: Recurrence;
  readonly timeZone: string | undefined;
}

/**
 * Throws `invalid-argument` if the timing is invalid, and warns if daylight saving time skips a
 * whole day's runs.
 */
export function checkExpression(
  { name, when, timeZone = 'UTC' }: Timing,
  nowMs: number,
  log: Log,
): Expression {
  const expression = { cron: cronOf(when), timeZone };
  if (typeof when === 'object' && timeZone !== 'UTC')
    throw invalidArgument(
      "An interval can't have a time zone. To run at a local time, use a cron expression.",
    );
  firstRunAfter(expression, nowMs);
  const day = findDayWithoutRun(expression, nowMs);
  const text = `Schedule "${name}" won't run on ${day}, because daylight saving time skips that hour. To run when the clocks change, use fixed minutes, such as "0 2 * * *".`;
  if (day) log('warn', text, { schedule: name });
  return expression;
}
