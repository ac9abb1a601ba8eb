/** Tests exponential backoff with jitter. */

import { expect, test } from 'vitest';
import { backoff } from './backoff.ts';
import { ManualClock } from './clock.ts';
import { fromUint32, seededRandom } from './random.ts';

/** `chance` is the random number, from 0 to 1. */
function pauseMs(attempt: number, chance: number, maxMs?: number): number | undefined {
  const clock = new ManualClock();
  void backoff({ clock, random: fromUint32(() => chance * 2 ** 32) }, attempt, maxMs);
  return clock.nextAlarmAt();
}

test('the backoff doubles up to its limit, and jitter shortens it by at most half', () => {
  expect([0, 1, 6, 7, 5_000].map((attempt) => pauseMs(attempt, 1))).toEqual([
    10, 20, 640, 1_000, 1_000,
  ]);
  expect([pauseMs(0, 0), pauseMs(7, 0), pauseMs(7, 1, 50)]).toEqual([5, 500, 50]);
});

test('aborting interrupts the backoff and cancels its timer', async () => {
  const clock = new ManualClock();
  const abort = new AbortController();
  const pause = backoff({ clock, random: seededRandom(1) }, 0, undefined, abort.signal);
  abort.abort();
  expect(clock.pending).toBe(0);
  await expect(pause).rejects.toThrow();
});
