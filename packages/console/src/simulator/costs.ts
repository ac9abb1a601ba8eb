/** The group sizes and loads that the cost comparison uses. */
import type { KnownAlgorithm } from '../../../simulator/src/catalog.ts';
import type { Load } from '../../../simulator/src/theory/costs.ts';

/** The group sizes to compare. */
export const SIZES = [4, 9, 16, 25, 36];

/**
 * Picks the load to measure an algorithm under. An idle token ring never stops sending messages, so
 * its cost per lock is only meaningful when every member wants the lock.
 */
export function loadOf({ costs }: KnownAlgorithm): Load {
  return costs.light ? 'light' : 'saturated';
}
