/** Generates the IDs of jobs that are enqueued without one. */
import { randomId } from '../base/node/system.ts';

const COUNTER_BITS = 12n;

/** The time and the counter of the last ID. All guards share it, since they may use the same database. */
let last = 0n;

/**
 * Returns a version 7 UUID that sorts after every earlier one from this process, even if the clock goes back. Jobs that are due
 * in the same millisecond start in the order of their IDs, so random IDs would shuffle them.
 */
export function generateJobId(nowMs: number): string {
  const first = BigInt(Math.floor(nowMs)) << COUNTER_BITS;
  last = first > last ? first : last + 1n;
  const hex = last.toString(16).padStart(15, '0');
  return `${hex.slice(0, 8)}-${hex.slice(8, 12)}-7${hex.slice(12)}${randomId().slice(18)}`;
}
