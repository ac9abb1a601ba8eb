/** Re-entrant locks: several grants on one claim, which is released with the last of them. */
import { Grant, type GrantInit } from '../grant.ts';

/** Functions that create another grant on the same claim. */
const GRANT_FACTORIES = new WeakMap<Grant, () => Grant>();

/** Returns the first grant on a claim that can have several. */
export function createReentrantGrant(init: GrantInit): Grant {
  const grants = new Set<Grant>();
  const add = (): Grant => {
    const deleteClaim = async (): Promise<void> => {
      grants.delete(grant);
      if (grants.size === 0) await init.deleteClaim();
    };
    const grant: Grant = new Grant({ ...init, deleteClaim, closeAttempt: undefined });
    grants.add(grant);
    GRANT_FACTORIES.set(grant, add);
    return grant;
  };
  return add();
}

/** Returns another grant on the same claim, or `undefined` if the lock is not re-entrant. */
export function reenterGrant(held: Grant | undefined): Grant | undefined {
  return held && GRANT_FACTORIES.get(held)?.();
}
