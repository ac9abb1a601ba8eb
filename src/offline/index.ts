/** `holdfast/offline`: sets and shares of a stock that a process can update while it is offline. */
export { GrowOnlySet } from './grow-only-set.ts';
export { ObservedRemoveSet, type ObservedRemoveSetOptions } from './observed-remove-set.ts';
export { Share, type ShareInit } from './share.ts';
