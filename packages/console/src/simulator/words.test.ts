/** Tests how the simulator formats members, tokens, and times. */
import { expect, test } from 'vitest';
import { formatMember, formatMs, formatRunningMs, formatToken, roundUpMs } from './words.ts';

test('formats members as letters, and large tokens as epoch:number', () => {
  expect([0, 25, 26, 31].map(formatMember)).toEqual(['A', 'Z', 'AA', 'AF']);
  expect([7, 5 * 2 ** 32 + 12].map(formatToken)).toEqual(['7', '5:12']);
});

test('roundUpMs returns a round number in the unit that the time is shown in', () => {
  const times = [0.3, 130, 3_600, 250_000, 700_000, 30_000_000].map((ms) =>
    formatMs(roundUpMs(ms)),
  );
  expect(times).toEqual(['0.5 ms', '200 ms', '5 s', '10 min', '20 min', '500 min']);
});

test('a timer is shown in the same unit throughout its countdown', () => {
  expect([1_500, 40].map((ms) => formatRunningMs(ms, 2_000))).toEqual(['1.5 s', '0.0 s']);
});
