import { describe, expect, it } from 'vitest';
import { ManualClock } from '../../../base/clock.ts';
import { SyncPolicy } from './sync-policy.ts';

/** Runs syncs that take these times, and returns the share that the main thread did. */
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

describe('the thread that syncs', () => {
  it('is the main thread on a fast disk, also during bursts of slower syncs', () => {
    expect(shareOfMain(10_000, (sync) => (sync % 20 < 4 ? 6 : 0.2))).toBe(1);
  });

  it('is the pool on a disk that is always slow', () => {
    expect(shareOfMain(10_000, () => 3)).toBeLessThan(0.005);
    expect(shareOfMain(10_000, () => 20)).toBeLessThan(0.002);
  });

  it('is the main thread again when the disk has become fast', () => {
    expect(shareOfMain(10_000, (sync) => (sync < 500 ? 20 : 0.2))).toBeGreaterThan(0.89);
  });
});
