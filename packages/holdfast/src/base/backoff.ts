/** Backoff between retries. */
import { type Clock, sleep } from './clock.ts';
import type { Random } from './random.ts';

const MS_MIN = 10;
const MS_MAX = 1_000;

/**
 * Sleeps with exponential backoff, adding jitter so that clients don't all retry at once. `attempt`
 * starts at 0.
 */
export function backoff(
  { clock, random }: { readonly clock: Clock; readonly random: Random },
  attempt: number,
  maxMs: number = MS_MAX,
  signal?: AbortSignal,
): Promise<void> {
  const ceiling = Math.min(maxMs, MS_MIN * 2 ** Math.min(attempt, 10));
  return sleep(clock, ceiling * (0.5 + random.next() / 2), signal);
}
