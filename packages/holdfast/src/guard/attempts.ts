/**
 * Retries requests to stores and caches for a limited time. The backoff doubles after each attempt,
 * up to a minute.
 */
import { type Clock, sleep } from '../base/clock.ts';
import type { Random } from '../base/random.ts';

const PAUSE_MS = 10;
const PAUSE_MS_MAX = 60_000;

/**
 * Yields once per attempt. The first attempt always runs, but no retry starts after `withinMs`.
 * Pass `random` to add jitter, so that competing callers don't retry in lockstep.
 */
export async function* attempts(
  clock: Clock,
  withinMs: number,
  random?: Random,
): AsyncGenerator<void> {
  const endMs = clock.now() + withinMs;
  for (let pauseMs = PAUSE_MS; ; pauseMs = Math.min(2 * pauseMs, PAUSE_MS_MAX)) {
    yield;
    if (clock.now() + pauseMs >= endMs) return;
    await sleep(clock, pauseMs * (1 - (random?.next() ?? 0)));
  }
}
