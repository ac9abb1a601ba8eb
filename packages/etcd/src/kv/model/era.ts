/** Ties a transaction to an era: see `TxnOptions.readInEra`. */
import { HoldfastError } from 'holdfast';

/** The metadata key under which a client sends that era to a Holdfast server. */
export const ERA_HEADER = 'holdfast-era';

let lastMetadata: readonly [readonly [string, string]] = [[ERA_HEADER, '0']];

/** Returns the same object while the era stays, so that connections reuse its encoding. */
export function eraMetadata(era: number): typeof lastMetadata {
  if (lastMetadata[0][1] !== String(era)) lastMetadata = [[ERA_HEADER, String(era)]];
  return lastMetadata;
}

/** Errors: `compacted`. */
export function checkEra(readInEra: number | undefined, presentEra: number): void {
  if (readInEra === undefined || readInEra >= presentEra) return;
  const text = 'the keys were read in an earlier era, whose revisions may repeat; read them again';
  throw new HoldfastError('compacted', text);
}
