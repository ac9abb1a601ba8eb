/** `holdfast/offline`: data that a process can update while it is offline. Two kinds of set, and a share of a stock. */
export { GrowOnlySet } from './grow-only-set.ts';
export { ObservedRemoveSet } from './observed-remove-set.ts';
export { Share } from './share.ts';
