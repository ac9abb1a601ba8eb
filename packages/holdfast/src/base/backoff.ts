/** The pause before a retry. */
import { type Clock, sleep } from './clock.ts';
import type { Random } from './random.ts';

const MS_MIN = 10;
const MS_MAX = 1_000;

/**
 * Exponential backoff with jitter, so that clients do not retry at the same moment. `attempt` counts from 0.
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
