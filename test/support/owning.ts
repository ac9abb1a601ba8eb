import type { OwnerCheck } from '../../packages/holdfast/src/storage/file/owner.ts';

/** For tests of single files of a store, in which no other process takes over. */
export function owning(term: number): OwnerCheck {
  return { term, ensureOwned: () => {} };
}
