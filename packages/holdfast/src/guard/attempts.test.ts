/** Tests the jitter in a guard's retry loop. */

import { expect, it } from 'vitest';
import { inBackground, ManualClock } from '../base/clock.ts';
import { seededRandom } from '../base/random.ts';
import { attempts } from './attempts.ts';

/** Returns the time of the eighth attempt, using a clock that skips over each backoff. */
async function eighthAttemptMs(seed: number): Promise<number> {
  const clock = new ManualClock();
  const startMs = clock.now();
  const wakeAt = (atMs: number, wake: () => void): (() => void) => {
    clock.advanceTo(atMs);
    setImmediate(wake);
    return () => {};
  };
  let count = 0;
  for await (const _ of attempts({ ...inBackground(clock), wakeAt }, 60_000, seededRandom(seed))) {
    if (++count === 8) break;
  }
  return clock.now() - startMs;
}

it("competing callers don't all retry at nearly the same time", async () => {
  const times = await Promise.all(Array.from({ length: 20 }, (_, seed) => eighthAttemptMs(seed)));
  expect(Math.max(...times) - Math.min(...times)).toBeGreaterThan(300);
});
