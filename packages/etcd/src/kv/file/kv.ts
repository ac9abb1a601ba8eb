/** The file-backed embedded kv. It runs `mvcc` on a durable store that this process owns. */

import { HoldfastError } from 'holdfast';
import { systemClock, withOutcome } from 'holdfast/backend';
import {
  checkRaise,
  defaultQuotaBytes,
  KEY_BYTES_MAX,
  NO_RECORD,
  type OpenedStore,
  type OpenStoreOptions,
  openStore,
  ownedElsewhere,
  readProgressFile,
  revisionByClock,
  storageFailed,
} from 'holdfast/internal';
import { type EmbeddedKv, embeddedKv } from '../embedded.ts';
import { type EmbeddedOptions, embeddedOptions } from '../embedded-options.ts';
import { ATTACHMENT_HEAD } from '../mvcc/layout.ts';
import { SERVER_FORMAT } from './format.ts';

export interface FileOptions
  extends EmbeddedOptions,
    Pick<OpenStoreOptions, 'create' | 'allowFuse'> {}

/** Not part of the public API: options for tests. */
export interface InternalFileOptions
  extends FileOptions,
    Pick<
      OpenStoreOptions,
      'role' | 'unresponsiveSocket' | 'checkpointEveryBytes' | 'segmentBytes' | 'syncThread'
    > {}

export interface FileKv extends EmbeddedKv {
  readonly path: string;
  /** The socket by which other processes of this machine find this owner. */
  readonly socket: OpenedStore['socket'];
}

const USER_KEY_BYTES_MAX = KEY_BYTES_MAX - ATTACHMENT_HEAD;

export async function openFileKv(path: string, options: InternalFileOptions = {}): Promise<FileKv> {
  const { quotaBytes = defaultQuotaBytes() } = options;
  const rules = embeddedOptions({ ...options, quotaBytes }, USER_KEY_BYTES_MAX);
  const limits = { quotaBytes: rules.quotaBytes, requestBytesMax: rules.limits.requestBytesMax };
  const { store, term, socket } = await openStore(path, {
    ...options,
    ...limits,
    format: SERVER_FORMAT,
  });
  let kv: EmbeddedKv | undefined;
  try {
    // A new store may replace a lost one, so it begins at the clock, too.
    const revision = revisionByClock((options.clock ?? systemClock).wall());
    kv = await embeddedKv({ ...rules, store, term: BigInt(term), firstRevision: revision }, 'file');
    const known = readProgressFile(path) ?? NO_RECORD;
    // A restore may have been interrupted after it recorded its epoch number and before it replaced the data. Use
    // the recorded epoch number, or the next one if the clock is behind the recorded revision.
    const nextNumber = known.epochNumber + (revision <= known.revision ? 1 : 0);
    const { header } = await kv.status();
    const { epochNumber } =
      header.epochNumber < known.epochNumber
        ? await kv.raiseEpoch(nextNumber, { above: known.revision })
        : header;
    // Recorded in advance: the first write raises the revision to the clock, and the process may end right after it.
    store.record({ epochNumber, revision });
  } catch (error) {
    await (kv ?? store).close().catch(() => {});
    // Only a takeover makes a new store unavailable. The caller may try again.
    throw HoldfastError.is(error, 'unavailable') ? ownedElsewhere() : error;
  }
  const { raiseEpoch } = kv;
  return {
    ...kv,
    path,
    socket,
    prepareClose: () => store.prepareClose(),
    raiseEpoch: async (epochNumber, call) => {
      checkRaise(epochNumber, call?.above);
      if (call?.signal?.aborted) return await raiseEpoch(epochNumber, call);
      recordEpoch(store, epochNumber, call?.above);
      // After a failure, the next start raises the epoch number.
      return await raiseEpoch(epochNumber, call).catch((error) =>
        Promise.reject(withOutcome(error, 'unknown')),
      );
    },
  };
}

/** Call this before an epoch number is used, because a restore must know how far these numbers and tokens have risen. */
function recordEpoch(store: OpenedStore['store'], epochNumber: number, revision = 0): void {
  try {
    store.ensureReadable();
    store.record({ epochNumber, revision });
  } catch (error) {
    throw storageFailed(error, 'rejected');
  }
}
