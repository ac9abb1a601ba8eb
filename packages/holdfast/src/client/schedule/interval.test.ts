/** Tests schedules that run at a fixed interval. */

import { expect, test } from 'vitest';
import { connect } from '../client.ts';
import { cronOf, newestMoments, nextMoment } from './expression.ts';

test("an interval runs at multiples of its length, even if that doesn't divide an hour evenly", () => {
  const expression = { cron: cronOf({ every: '7m' }), timeZone: 'UTC' };
  expect(nextMoment(expression, 3_360_000)).toBe(3_780_000);
  expect(nextMoment(expression, 3_359_999)).toBe(3_360_000);
  expect(newestMoments(expression, 3_780_000, 2)).toEqual([3_360_000, 3_780_000]);
});

test('each run of an interval starts only once, even with two clients', async () => {
  await using first = await connect('memory:', { holder: 'first' });
  await using second = await connect(first.backend, { holder: 'second' });
  const runs: number[] = [];
  for (const locks of [first, second]) {
    locks.schedule('s', { every: 1_000 }, ({ scheduledAt }) => runs.push(+scheduledAt));
  }
  await expect.poll(() => runs.length, { timeout: 20_000 }).toBeGreaterThanOrEqual(2);
  expect([runs[0]! % 1_000, runs[1]! % 1_000, runs[1]! > runs[0]!]).toEqual([0, 0, true]);
});

test.each([
  [{ every: 5 }, {}, 'whole seconds'],
  [{ every: '0s' }, {}, 'whole seconds'],
  [{ every: 'often' }, {}, 'with a unit'],
  [{ every: '1d' }, { timeZone: 'Europe/Berlin' }, 'use a cron expression'],
])('rejects the interval %o with the options %o', async (when, options, advice) => {
  await using locks = await connect('memory:');
  expect(() => locks.schedule('s', when, () => {}, options)).toThrow(advice);
});
