import { expect, test } from 'vitest';
import { TokenBucket } from './token-bucket.ts';

test('never allows more than its burst and rate', () => {
  const bucket = new TokenBucket({ burst: 10, perSecond: 100 });
  let passed = 0;
  for (let now = 0; now < 10_000; now += 0.5) if (bucket.take(now)) passed++;
  expect(passed).toBeGreaterThan(990);
  expect(passed).toBeLessThanOrEqual(1_010);
});

test('allows exactly its burst, even after a long pause or added tokens', () => {
  const bucket = new TokenBucket({ burst: 2, perSecond: 1 });
  const takeThree = (now: number): boolean[] => [0, 1, 2].map(() => bucket.take(now));
  expect(takeThree(0)).toEqual([true, true, false]);
  expect(takeThree(60_000)).toEqual([true, true, false]);
  bucket.add(10);
  expect(takeThree(60_000)).toEqual([true, true, false]);
});

test('a negative balance is paid off before the next token', () => {
  const bucket = new TokenBucket({ burst: 2, perSecond: 1 });
  bucket.add(-4);
  expect([2_500, 3_000].map((now) => bucket.take(now))).toEqual([false, true]);
});
