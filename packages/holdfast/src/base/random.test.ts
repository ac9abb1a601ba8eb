/** Tests the seeded and system random number generators. */

import { expect, test } from 'vitest';
import { systemRandom } from './node/system.ts';
import { seededRandom } from './random.ts';

const draws = (seed: number, count = 20): number[] => {
  const random = seededRandom(seed);
  return Array.from({ length: count }, () => random.next());
};

test('the same seed gives the same sequence, and a different seed gives a different one', () => {
  expect(draws(1)).toEqual(draws(1));
  expect(draws(1)).not.toEqual(draws(2));
});

test('numbers are evenly distributed in [0, 1), even with neighboring seeds', () => {
  for (const seed of [0, 1, 2, 2 ** 32 - 1]) {
    const counts = new Array<number>(10).fill(0);
    for (const draw of draws(seed, 20_000)) counts[Math.floor(draw * 10)]!++;
    expect(counts).toHaveLength(10);
    for (const count of counts) expect(Math.abs(count - 2_000)).toBeLessThan(250);
  }
});

test('integers cover their whole range and stay within it', () => {
  const random = seededRandom(7);
  const seen = new Set(Array.from({ length: 1_000 }, () => random.integer(-2, 3)));
  expect([...seen].sort((a, b) => a - b)).toEqual([-2, -1, 0, 1, 2]);
});

test('a chance of 0 is never true, and a chance of 1 is always true', () => {
  const random = seededRandom(7);
  for (let i = 0; i < 1_000; i++) {
    expect(random.chance(0)).toBe(false);
    expect(random.chance(1)).toBe(true);
  }
});

test("drawing from a forked generator doesn't change the parent's sequence", () => {
  const [a, b] = [seededRandom(5), seededRandom(5)];
  const fork = a.fork();
  for (let i = 0; i < 10; i++) fork.next();
  b.fork();
  expect(a.next()).toBe(b.next());
});

test('picking from an empty list throws', () => {
  expect(() => seededRandom(1).pick([])).toThrow(RangeError);
});

test('the system generator returns distinct numbers within range', () => {
  const seen = new Set(Array.from({ length: 100 }, () => systemRandom.next()));
  expect(seen.size).toBeGreaterThan(95);
  for (const draw of seen) expect(draw >= 0 && draw < 1).toBe(true);
});
