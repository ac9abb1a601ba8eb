/** Helpers for waiting in tests. */
import { type Clock, sleep } from '../../packages/holdfast/src/base/clock.ts';
import { systemClock } from '../../packages/holdfast/src/base/node/system.ts';

export { eventually, PATIENCE_MS, within } from '../../packages/holdfast/src/testing/waiting.ts';

/**
 * A real-time clock whose alarms never fire if they're more than a second away. A server with this
 * clock can finish a heavy load on a slow machine without timing out. A client with it can't rely
 * on slow fallbacks, such as pings or renewals, so you can test the fast path without measuring
 * time.
 */
export const clockWithoutTimeouts: Clock = {
  ...systemClock,
  wakeAt: (atMs, ...rest) =>
    atMs - systemClock.now() > 1_000 ? () => {} : systemClock.wakeAt(atMs, ...rest),
};

/**
 * Each reading advances this clock by 0.1 ms, so long work needs many slices on a machine of any speed. An alarm waits
 * in real time for as long as it is ahead of the last reading.
 */
export function countingClock(): Clock {
  let nowMs = 0;
  return {
    ...systemClock,
    now: () => (nowMs += 0.1),
    wakeAt: (atMs, ...rest) => systemClock.wakeAt(systemClock.now() + atMs - nowMs, ...rest),
  };
}

/**
 * For calls with a fixed time limit, which a busy machine may miss. Only an attempt that has lasted for `limitMs` is made
 * again, and only twice. So a call that fails early, or that always uses up its limit, still fails the test.
 */
export async function againIfLate(limitMs: number, attempt: () => Promise<unknown>): Promise<void> {
  for (let left = 2; ; left--) {
    const beganAtMs = systemClock.now();
    try {
      await attempt();
      return;
    } catch (error) {
      if (left === 0 || systemClock.now() - beganAtMs < limitMs) throw error;
    }
  }
}

/** Lets all pending callbacks run, due timers and I/O included. */
export function turn(): Promise<void> {
  return sleep(systemClock, 0);
}
