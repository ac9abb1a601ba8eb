/** Locates a guard's high-water mark without going through the guard. */
import { HoldfastError } from '../../packages/holdfast/src/model/errors.ts';
import type { GrantData } from '../../packages/holdfast/src/model/grant.ts';

/** Shows the lowest token of the lock `r`, and returns the mark that refuses it, or 0. */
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
