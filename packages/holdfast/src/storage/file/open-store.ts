/** Opens a store by taking ownership of its directory, loading the data, and starting a journal. */
import { randomBytes } from 'node:crypto';
import type { Clock } from '../../base/clock.ts';
import type { LocalSocket } from '../../base/node/local-socket.ts';
import { systemClock } from '../../base/node/system.ts';
import { OrderedTable } from '../table/ordered-table.ts';
import { Checkpoints } from './checkpoint/checkpoints.ts';
import { hasStore } from './directory.ts';
import { firstSegmentBytes } from './disk-reserve.ts';
import { isNoSpace, openingFailed, ownedElsewhere } from './errors.ts';
import { removeLeftovers, segmentsIn } from './files.ts';
import { START } from './journal/format.ts';
import { Journal } from './journal/journal.ts';
import { rewriteLastBatch, startWithoutJournal } from './journal/recovery.ts';
import type { SyncThread } from './journal/sync-policy.ts';
import { type Loaded, loadStore } from './load.ts';
import { isOwned } from './owner.ts';
import { isOriginal, raiseProgressFile, readProgressFile, recordInode } from './progress-file.ts';
import { FileStore } from './store.ts';
import { type OwnedDirectory, type OwnershipOptions, takeDirectory } from './take-directory.ts';
import type { StoredTokens } from './tokens.ts';

/** Lets tests reach every file state with little data. Real stores should use the defaults. */
export interface StoreTestOptions {
  /** Minimum journal growth between checkpoints. */
  readonly checkpointEveryBytes?: number | undefined;
  /** Size of the first journal segment. */
  readonly segmentBytes?: number | undefined;
  /** Which thread runs syncs. By default, it depends on the disk's speed. */
  readonly syncThread?: SyncThread | undefined;
}

export interface OpenStoreOptions extends Omit<OwnershipOptions, 'role'>, StoreTestOptions {
  readonly tokens: StoredTokens;
  readonly quotaBytes: number;
  /** The request size that the store always has room for. Pass larger sizes to `commit`. */
  readonly usualRequestBytes: number;
  /** The clock for starting a copied directory's new epoch. Ownership uses the system clock. */
  readonly clock?: Clock | undefined;
}

export interface OpenedStore {
  readonly store: FileStore;
  readonly socket: LocalSocket;
}

/** If this many owners have left segments behind, the next one checkpoints at startup. */
const OWNERS_MAX = 8;

export async function openStore(path: string, options: OpenStoreOptions): Promise<OpenedStore> {
  const owned = await takeDirectory(path, { ...options, role: 'shared' });
  const { directory, ownership, socket, areFormerOwnersGone } = owned;
  const checkpoints = new Checkpoints(directory, ownership, areFormerOwnersGone);
  try {
    return { store: await openOwned(owned, checkpoints, options), socket };
  } catch (error) {
    await checkpoints.close();
    await owned.close();
    // If another process took over, its changes to the files can look like corruption.
    throw isOwned(ownership) ? openingFailed(path, error) : ownedElsewhere();
  }
}

interface JournalContext {
  readonly loaded: Loaded;
  readonly checkpoints: Checkpoints;
  readonly isCopy: boolean;
}

async function openOwned(
  owned: OwnedDirectory,
  checkpoints: Checkpoints,
  options: OpenStoreOptions,
): Promise<FileStore> {
  const { directory, ownership, areFormerOwnersGone } = owned;
  const takeLeftovers = async (): Promise<void> => {
    await checkpoints.adoptSpare();
    removeLeftovers(directory, ownership.term);
  };
  // Take over leftover files before reading, so a paused previous owner can't publish a checkpoint
  // later. If all previous owners have exited, wait until after loading instead, so that a store
  // that fails to load is left untouched.
  if (!(await areFormerOwnersGone())) await takeLeftovers();
  if (!hasStore(directory)) {
    const start = startWithoutJournal(ownership.term, START);
    await checkpoints.write(new OrderedTable(), start);
    await checkpoints.reserve(0);
  }
  const loaded = await load(owned, options);
  ownership.ensureOwned();
  rewriteLastBatch(directory, loaded);
  await takeLeftovers();
  await checkpoints.prepareSpare();
  // An empty store hasn't issued any tokens, so it doesn't need a new epoch.
  const isCopy = !isOriginal(directory) && options.tokens.readLast(loaded.table) !== undefined;
  if (isCopy) {
    const known = readProgressFile(directory)?.lastToken ?? 0;
    const wallMs = (options.clock ?? systemClock).wall();
    const lastToken = options.tokens.beginEpoch(loaded.table, known, wallMs);
    raiseProgressFile(directory, ownership.term, { lastToken });
  }
  const journal = await openJournal(owned, { loaded, checkpoints, isCopy }, options);
  try {
    ownership.ensureOwned();
    raiseProgressFile(directory, ownership.term, { term: ownership.term });
    recordInode(directory);
  } catch (error) {
    await journal.close();
    throw error;
  }
  return new FileStore({
    ...options,
    ...owned,
    clock: systemClock,
    table: loaded.table,
    journal,
    checkpoints,
    olderJournalBytes: loaded.bytes,
  });
}

/**
 * Loads the store, retrying once if a previous owner may still be running. That owner could write
 * one more batch, which can look like corruption, or replace files with a checkpoint that it just
 * finished.
 */
async function load(
  { path, areFormerOwnersGone }: OwnedDirectory,
  { quotaBytes }: OpenStoreOptions,
): Promise<Loaded> {
  if (await areFormerOwnersGone()) return await loadStore(path, quotaBytes);
  return await loadStore(path, quotaBytes).catch(() => loadStore(path, quotaBytes));
}

/**
 * Starts this owner's journal. It writes a checkpoint first in three cases:
 * - The data came from a copy, so opening it made changes that only exist in memory.
 * - The disk is full. The checkpoint makes an old segment obsolete, so the journal can reuse it.
 * - Many owners each left a segment and exited before checkpointing, as in a crash loop.
 */
async function openJournal(
  { path, directory, ownership, areFormerOwnersGone }: OwnedDirectory,
  { loaded, checkpoints, isCopy }: JournalContext,
  { usualRequestBytes, segmentBytes = firstSegmentBytes(usualRequestBytes) }: OpenStoreOptions,
): Promise<Journal> {
  const { position, table } = loaded;
  const salt = randomBytes(4).readUInt32BE();
  const options = {
    path,
    directory,
    ownership,
    salt,
    segmentBytes,
    areFormerOwnersGone,
  };
  const segments = segmentsIn(directory);
  const newest = segments.at(-1);
  const old = (await areFormerOwnersGone(newest?.term)) ? newest : undefined;
  const isMoved = isCopy || loaded.isForeign;
  const owners = new Set(segments.map(({ term }) => term));
  try {
    if (owners.size < OWNERS_MAX && !isMoved) return await Journal.open(options, position);
  } catch (error) {
    if (!isNoSpace(error) || !old) throw error;
  }
  const start = startWithoutJournal(ownership.term, position);
  await checkpoints.write(table, start);
  const journal = await Journal.open(options, position, old);
  // If this fails, the next checkpoint retries it.
  await journal.removeBefore(start.segment).catch(() => {});
  return journal;
}
