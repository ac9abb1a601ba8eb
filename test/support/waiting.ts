/** Helpers for waiting in tests. */
import { type Clock, sleep } from '../../packages/holdfast/src/base/clock.ts';
import { systemClock } from '../../packages/holdfast/src/base/node/system.ts';

export { eventually, within } from '../../packages/holdfast/src/testing/waiting.ts';

/**
 * A real-time clock whose alarms never fire if they're more than a second away. A client with this
 * clock can't rely on slow fallbacks, such as renewals, so you can test the fast path without
 * measuring time.
 */
export const clockWithoutTimeouts: Clock = {
  ...systemClock,
  wakeAt: (atMs, ...rest) =>
    atMs - systemClock.now() > 1_000 ? () => {} : systemClock.wakeAt(atMs, ...rest),
};

/**
 * Retries a call with a fixed timeout that a busy machine may miss. An attempt is only retried if
 * it lasted for `limitMs`, and at most twice, so a call that fails early or always times out still
 * fails the test.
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
