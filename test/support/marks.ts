/** Finds a guard's high-water mark by sending it a stale token. */
import { HoldfastError } from '../../packages/holdfast/src/model/errors.ts';
import type { GrantData } from '../../packages/holdfast/src/model/grant.ts';

/**
 * Presents the lowest token for lock `r`, and returns the high-water mark that rejects it, or 0.
 */
export async function markOf(
  show: (grant: GrantData) => Promise<unknown>,
  more: Partial<GrantData> = {},
): Promise<number> {
  try {
    await show({ lock: 'r', token: 1, ...more });
    return 0;
  } catch (error) {
    if (HoldfastError.is(error, 'stale-token')) return error.details.mark!;
    throw error;
  }
}
