/** Ties a transaction to an epoch: see `TxnOptions.readInEpoch`. */
import { HoldfastError } from 'holdfast';

/** The metadata key under which a client sends that epoch number to a Holdfast server. */
export const EPOCH_HEADER = 'holdfast-epoch';

let lastMetadata: readonly [readonly [string, string]] = [[EPOCH_HEADER, '0']];

/** Returns the same object while the epoch number stays, so that connections reuse its encoding. */
export function epochMetadata(epochNumber: number): typeof lastMetadata {
  if (lastMetadata[0][1] !== String(epochNumber))
    lastMetadata = [[EPOCH_HEADER, String(epochNumber)]];
  return lastMetadata;
}

/** Errors: `compacted`. */
export function checkEpoch(readInEpoch: number | undefined, presentNumber: number): void {
  if (readInEpoch === undefined || readInEpoch >= presentNumber) return;
  const text =
    'The keys were read in an earlier epoch, so their revisions may have been reused. Read them again.';
  throw new HoldfastError('compacted', text);
}
