/** Verifies a store by reading all of it, and throws if it finds a problem. It doesn't write. */
import { probeSocket } from '../../base/node/local-socket.ts';
import { prepareDirectory } from './directory.ts';
import { openingFailed } from './errors.ts';
import type { Format, FormatName } from './format.ts';
import { loadStore } from './load.ts';
import { ownerOf } from './owner.ts';
import { storeInUse } from './take-directory.ts';

export interface VerifiedStore {
  readonly format: FormatName;
  readonly revision: number;
  readonly epochNumber: number;
  readonly records: number;
  readonly bytes: number;
  /** How many journal batches the next startup will replay. */
  readonly journalBatches: number;
}

/** The store must not be in use. */
export async function verifyFiles(path: string, format: Format): Promise<VerifiedStore> {
  try {
    prepareDirectory(path, { create: false, allowFuse: true });
    const owner = ownerOf(path);
    if (owner && (await probeSocket(path, owner.socket)) === 'alive') throw storeInUse(path, owner);
    const { table, batches } = await loadStore(path, format);
    const { revision, epochNumber } = format.progress(table) ?? { revision: 0, epochNumber: 0 };
    return {
      revision,
      epochNumber,
      records: table.count(new Uint8Array(0), undefined),
      bytes: table.recordBytes,
      journalBatches: batches,
      format: format.name,
    };
  } catch (error) {
    throw openingFailed(path, error);
  }
}
