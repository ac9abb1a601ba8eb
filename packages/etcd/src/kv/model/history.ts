/** Ties a transaction to a history: see `TxnOptions.readInHistory`. */
import { HoldfastError } from 'holdfast';

/** The metadata key under which a client sends that history number to a Holdfast server. */
export const HISTORY_HEADER = 'holdfast-history';

let lastMetadata: readonly [readonly [string, string]] = [[HISTORY_HEADER, '0']];

/** Returns the same object while the history number stays, so that connections reuse its encoding. */
export function historyMetadata(historyNumber: number): typeof lastMetadata {
  if (lastMetadata[0][1] !== String(historyNumber))
    lastMetadata = [[HISTORY_HEADER, String(historyNumber)]];
  return lastMetadata;
}

/** Errors: `compacted`. */
export function checkHistory(readInHistory: number | undefined, presentNumber: number): void {
  if (readInHistory === undefined || readInHistory >= presentNumber) return;
  const text =
    'the keys were read in an earlier history, whose revisions may repeat; read them again';
  throw new HoldfastError('compacted', text);
}
