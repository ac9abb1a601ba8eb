import { expect, test } from 'vitest';
import { epochNumberByClock, FIRST_MS, revisionByClock } from './new-epoch.ts';

test('a new epoch begins 100 revisions later for each millisecond, and one number higher for each day', () => {
  expect(revisionByClock(FIRST_MS + 7)).toBe(700);
  expect([86_399_999, 86_400_000].map((ms) => epochNumberByClock(FIRST_MS + ms))).toEqual([0, 1]);
});

test('a clock that is far ahead uses up exactly half of the revisions', () => {
  expect(revisionByClock(Date.UTC(2200, 0, 1))).toBe(2 ** 47);
});
