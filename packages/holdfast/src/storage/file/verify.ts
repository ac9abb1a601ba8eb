/** Verifies a store by reading all of it, and throws if it finds a problem. It doesn't write. */
import { probeSocket } from '../../base/node/local-socket.ts';
import { prepareDirectory } from './directory.ts';
import { openingFailed } from './errors.ts';
import { loadStore } from './load.ts';
import { ownerOf } from './owner.ts';
import { storeInUse } from './take-directory.ts';
import type { StoredTokens } from './tokens.ts';

export interface VerifiedStore {
  readonly lastToken: number;
  readonly records: number;
  readonly bytes: number;
  /** How many journal batches the next startup will replay. */
  readonly journalBatches: number;
}

/** The store must not be in use. */
export async function verifyFiles(path: string, tokens: StoredTokens): Promise<VerifiedStore> {
  try {
    prepareDirectory(path, { create: false, allowFuse: true });
    const owner = ownerOf(path);
    if (owner && (await probeSocket(path, owner.socket)) === 'alive') throw storeInUse(path, owner);
    const { table, batches } = await loadStore(path);
    return {
      lastToken: tokens.readLast(table) ?? 0,
      records: table.recordCount,
      bytes: table.recordBytes,
      journalBatches: batches,
    };
  } catch (error) {
    throw openingFailed(path, error);
  }
}
