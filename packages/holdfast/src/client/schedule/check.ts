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

/** Also warns if daylight saving time skips all the runs of a day. Errors: `invalid-argument`. */
export function checkExpression(
  { name, when, timeZone = 'UTC' }: Timing,
  nowMs: number,
  log: Log,
): Expression {
  const expression = { cron: cronOf(when), timeZone };
  if (typeof when === 'object' && timeZone !== 'UTC')
    throw invalidArgument(
      'schedule: an interval has no time zone: for a local time, use a cron expression',
    );
  firstRunAfter(expression, nowMs);
  const day = findDayWithoutRun(expression, nowMs);
  const text = `schedule "${name}" does not run on ${day}, because the clocks skip its hour: write the minutes as numbers, such as "0 2 * * *", to run at the change`;
  if (day) log('warn', text, { schedule: name });
  return expression;
}
