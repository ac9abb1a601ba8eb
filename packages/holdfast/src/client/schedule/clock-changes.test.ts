/** Tests detecting the days when daylight saving time makes a schedule skip all of its runs. */

import { expect, test } from 'vitest';
import { findDayWithoutRun } from './clock-changes.ts';

const NOW_MS = Date.UTC(2027, 0, 1);

test.each([
  ['*/15 2 * * *', 'Europe/Berlin', '2027-03-28'],
  ['* 2 * * SUN', 'America/New_York', '2027-03-14'],
  ['*/10 2 * * *', 'Australia/Lord_Howe', undefined],
  ['*/10 0 * * *', 'Africa/Cairo', '2027-04-30'],
  ['*/10 23 * * *', 'America/Nuuk', '2027-03-27'],
  // These schedules don't skip a day: a fixed time runs when the clocks change, and the others
  // don't depend on the skipped hour.
  ['0,15,30,45 2 * * *', 'Europe/Berlin', undefined],
  ['0,30 23 * * *', 'America/Nuuk', undefined],
  ['*/15 1-2 * * *', 'Europe/Berlin', undefined],
  ['*/15 2 * * MON', 'Europe/Berlin', undefined],
  ['*/15 2 * * *', 'UTC', undefined],
  ['*/15 2 * * *', 'Asia/Tokyo', undefined],
])('the next day that %s skips in %s is %s', (cron, timeZone, day) => {
  expect(findDayWithoutRun({ cron, timeZone }, NOW_MS)).toBe(day);
});

test("a clock change in the past isn't reported", () => {
  const expression = { cron: '*/15 2 28 3 *', timeZone: 'Europe/Berlin' };
  expect(findDayWithoutRun(expression, NOW_MS)).toBe('2027-03-28');
  expect(findDayWithoutRun(expression, Date.UTC(2027, 3, 1))).toBeUndefined();
});
