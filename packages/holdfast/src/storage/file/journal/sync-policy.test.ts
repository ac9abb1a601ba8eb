/** Tests whether journal syncs run on the main thread or in the thread pool. */

import { describe, expect, it } from 'vitest';
import { ManualClock } from '../../../base/clock.ts';
import { SyncPolicy } from './sync-policy.ts';

/** Runs syncs with the given durations, and returns the fraction that ran on the main thread. */
function shareOfMain(count: number, msOf: (sync: number) => number): number {
  const clock = new ManualClock();
  const policy = new SyncPolicy(clock);
  let onMain = 0;
  for (let sync = 0; sync < count; sync++) {
    if (policy.thread === 'pool') {
      policy.countPoolSync();
      continue;
    }
    policy.measure(() => clock.advance(msOf(sync)));
    onMain++;
  }
  return onMain / count;
}

describe('a journal sync', () => {
  it('runs on the main thread if the disk is fast, even during bursts of slower syncs', () => {
    expect(shareOfMain(10_000, (sync) => (sync % 20 < 4 ? 6 : 0.2))).toBe(1);
  });

  it('runs in the thread pool if the disk is consistently slow', () => {
    expect(shareOfMain(10_000, () => 3)).toBeLessThan(0.005);
    expect(shareOfMain(10_000, () => 20)).toBeLessThan(0.002);
  });

  it('moves back to the main thread when the disk becomes fast', () => {
    expect(shareOfMain(10_000, (sync) => (sync < 500 ? 20 : 0.2))).toBeGreaterThan(0.89);
  });
});
