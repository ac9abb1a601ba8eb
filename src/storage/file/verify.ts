/** Reads a whole store and throws if something is wrong with it. Changes no file. */
import { probeSocket } from '../../base/node/local-socket.ts';
import { decodeState, STATE_KEY } from '../../kv/mvcc/layout.ts';
import { prepareDirectory } from './directory.ts';
import { openingFailed } from './errors.ts';
import { loadStore } from './load.ts';
import { ownerOf } from './owner.ts';
import { storeInUse } from './take-directory.ts';

export interface VerifiedStore {
  readonly revision: number;
  readonly era: number;
  readonly records: number;
  readonly bytes: number;
  /** Batches that the next start replays from the journal. */
  readonly journalBatches: number;
}

/** The store must not be in use. */
export async function verifyStore(path: string): Promise<VerifiedStore> {
  try {
    prepareDirectory(path, { create: false, allowFuse: true });
    const owner = ownerOf(path);
    if (owner && (await probeSocket(path, owner.socket)) === 'alive') throw storeInUse(path, owner);
    const { table, batches } = await loadStore(path, 0);
    const { revision, era } = decodeState(table.get(STATE_KEY));
    return {
      revision,
      era,
      records: table.count(new Uint8Array(0), undefined),
      bytes: table.recordBytes,
      journalBatches: batches,
    };
  } catch (error) {
    throw openingFailed(path, error);
  }
}
