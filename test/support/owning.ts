import type { OwnerCheck } from '../../packages/holdfast/src/storage/file/owner.ts';

/**
 * Returns an ownership check that always passes, for testing a store's files when no other process
 * can take over.
 */
export function owning(term: number): OwnerCheck {
  return { term, ensureOwned: () => {} };
}
