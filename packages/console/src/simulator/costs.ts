/** The group sizes and loads that the cost comparison uses. */
import type { KnownAlgorithm } from '../../../simulator/src/catalog.ts';
import type { Load } from '../../../simulator/src/theory/costs.ts';

/** The numbers of members. */
export const SIZES = [4, 9, 16, 25, 36];

/** An idle token ring sends messages without end, so it has a cost only while all members ask. */
export function loadOf({ costs }: KnownAlgorithm): Load {
  return costs.light ? 'light' : 'saturated';
}
