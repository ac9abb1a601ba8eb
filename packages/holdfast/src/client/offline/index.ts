/**
 * `holdfast/offline`: data that a process can update while it's offline. It includes two CRDT sets,
 * and the shares that `locks.stock` reserves.
 */
export { GrowOnlySet } from './grow-only-set.ts';
export { ObservedRemoveSet } from './observed-remove-set.ts';
export { Share } from './share.ts';
