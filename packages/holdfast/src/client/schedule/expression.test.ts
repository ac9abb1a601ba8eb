/** Tests parsing cron expressions and computing their run times. */

import { expect, test } from 'vitest';
import { firstRunAfter, newestMoments, nextMoment } from './expression.ts';

const BERLIN = 'Europe/Berlin';
const NOW_MS = Date.UTC(2027, 0, 1);

function momentsOf(cron: string, fromMs: number, untilMs: number): string[] {
  const moments: string[] = [];
  for (let atMs: number | undefined = fromMs; ;) {
    atMs = nextMoment({ cron, timeZone: BERLIN }, atMs);
    if (atMs === undefined || atMs >= untilMs) return moments;
    moments.push(new Date(atMs).toISOString().slice(11, 16));
  }
}

/** From midnight to midnight in Berlin. */
const SPRING = [Date.UTC(2027, 2, 27, 22, 59), Date.UTC(2027, 2, 28, 22)] as const;
const AUTUMN = [Date.UTC(2027, 9, 30, 21, 59), Date.UTC(2027, 9, 31, 23)] as const;

test('a time that a clock change skips runs at the change, and a time that it repeats runs once', () => {
  expect(momentsOf('30 2 * * *', ...SPRING)).toEqual(['01:00']);
  expect(momentsOf('30 2,14 * * *', ...SPRING)).toEqual(['01:00', '12:30']);
  expect(momentsOf('30 2 * * *', ...AUTUMN)).toEqual(['00:30']);
  expect(momentsOf('0 2,3 * * *', ...AUTUMN)).toEqual(['00:00', '02:00']);
  expect(momentsOf('0 * * * *', ...AUTUMN)).toHaveLength(25);
});

test.each(['0,30 23 * * *', '15 23 * * SAT'])(
  '%s runs at midnight when the clocks skip the last hour of the day',
  (cron) => {
    const expression = { cron, timeZone: 'America/Nuuk' };
    const changeMs = Date.UTC(2027, 2, 28, 1);
    expect(nextMoment(expression, changeMs - 3_600_000)).toBe(changeMs);
    const [previous, newest] = newestMoments(expression, changeMs, 2);
    expect(newest).toBe(changeMs);
    expect(previous).toBeLessThan(changeMs);
  },
);

test('the most recent run times are consistent with the next run times across a clock change', () => {
  const half = { cron: '*/30 * * * *', timeZone: BERLIN };
  for (let nowMs: number = AUTUMN[0]; nowMs < AUTUMN[1]; nowMs += 10 * 60_000) {
    const [older, newer] = newestMoments(half, nowMs, 2);
    expect(nextMoment(half, older!)).toBe(newer);
    expect(newer).toBeLessThanOrEqual(nowMs);
    expect(nextMoment(half, newer!)).toBeGreaterThan(nowMs);
  }
});

test.each([
  [
    '0 25 * * *',
    BERLIN,
    /"0 25 \* \* \*" is not a valid cron expression: Invalid value for hour: 25/,
  ],
  ['every day', BERLIN, /is not a valid cron expression/],
  [undefined as unknown as string, BERLIN, /Expected a cron expression/],
  ['0 12 * * ? *', BERLIN, /six-field expression starts with the seconds/],
  ['2030-01-01T00:00:00', BERLIN, /is not a valid cron expression/],
  ['0 0 30 2 *', BERLIN, /doesn't match any time in the future/],
  ['0 2 * * *', 'Europe/Berln', /Unknown time zone "Europe\/Berln"/],
])('rejects the expression %s in the time zone %s', (cron, timeZone, message) => {
  expect(() => firstRunAfter({ cron, timeZone }, NOW_MS)).toThrow(message);
});
