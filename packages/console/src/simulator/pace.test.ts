/** Tests how playback slows down for captions and speeds through idle periods. */
import { expect, test } from 'vitest';
import { makePace, toPlayed, toSimulated } from './pace.ts';

const stops = [0, 1, 50_000].map((atMs) => ({ atMs, readMs: 1_500 }));
const everyTenthSecond = Array.from({ length: 1_000 }, (_, i) => 100 * i);

test('a caption stays up long enough to read, even if the next one follows immediately', () => {
  expect(toPlayed(makePace(stops, [], 100_000), 1)).toBe(1_500);
});

test('playback shortens a long gap between captions, especially if nothing moves', () => {
  const waitMs = (busyMs: number[]): number =>
    toPlayed(makePace(stops, busyMs, 100_000), 50_000) - 1_500;
  expect(waitMs(everyTenthSecond)).toBeCloseTo(5_000);
  expect(waitMs([])).toBeCloseTo(2_000);
});

test('playback shows simulated times in order, and stops at the end of the run', () => {
  const pace = makePace(stops, [...everyTenthSecond, Number.POSITIVE_INFINITY], 100_000);
  const times = [0, 0.5, 1, 77, 50_000, 99_999, 100_000];
  const played = times.map((ms) => toPlayed(pace, ms));
  expect(played).toEqual([...new Set(played)].sort((a, b) => a - b));
  for (const [i, ms] of played.entries()) expect(toSimulated(pace, ms)).toBeCloseTo(times[i]!);
  expect(toSimulated(pace, 1e9)).toBe(100_000);
});

test("a caption at the very end of a run doesn't extend playback", () => {
  expect(makePace(stops, [], 50_000).flat().every(Number.isFinite)).toBe(true);
});
