/**
 * Reconstructs the table as of a past revision. We roll back a snapshot by undoing the later
 * changes in the log, and then read it like any other table. The last few tables are cached, so
 * paging through one revision only takes one rollback.
 */

import type { Clock } from 'holdfast';
import {
  type Bytes,
  copyBytes,
  equalBytes,
  type Snapshot,
  type Store,
  type TableReader,
} from 'holdfast/internal';
import type { Revision } from '../../model/transaction.ts';
import type { RevisionChanges } from '../layout.ts';
import { decodeState, type LoggedChange, liveKey, modRevisionOf, STATE_KEY } from '../layout.ts';
import type { Steps } from '../steps.ts';
import { LogCursor } from '../watch/log-cursor.ts';
import { compactedError } from './read.ts';

/** The cost of undoing a change, in units of one visited change. */
const CHANGE_WORK = 8;

/** The table as of one revision, made from a later snapshot. */
export class PastTable {
  readonly revision: Revision;
  readonly #snapshot: Snapshot;
  readonly #cursor: LogCursor;
  isReady = false;
  /** The number of reads in progress. */
  readers = 0;
  /** An upper bound of the memory that is freed with the table. */
  heldBytes = 0;

  constructor(snapshot: Snapshot, revision: Revision) {
    this.revision = revision;
    this.#snapshot = snapshot;
    this.#cursor = new LogCursor(revision + 1);
  }

  /** Rolls the snapshot back. Several reads may do this at the same time; each does a part of the work. */
  *open(): Steps<TableReader> {
    while (!this.isReady) {
      this.isReady = !this.#rollBack();
      if (!this.isReady) yield;
    }
    return this.#snapshot;
  }

  release(): void {
    this.#snapshot.release();
  }

  /** Does one step. Returns whether more are needed. */
  #rollBack(): boolean {
    const created: Bytes[] = [];
    const replaced: (readonly [Bytes, Bytes])[] = [];
    const isUnfinished = this.#cursor.advance(this.#snapshot, undefined, ({ key, before }) => {
      if (!before) created.push(liveKey(key));
      // Only the first change of a key counts. Later ones replaced versions that are newer than the revision.
      else if (modRevisionOf(before) <= this.revision)
        replaced.push([liveKey(key), copyBytes(before)]);
      return CHANGE_WORK;
    });
    for (const [stored, before] of replaced) {
      this.#snapshot.put(stored, before);
      this.heldBytes += stored.length + before.length;
    }
    for (const stored of created) if (this.#isNewer(stored)) this.#snapshot.remove(stored);
    return isUnfinished;
  }

  #isNewer(stored: Bytes): boolean {
    let isNewer = false;
    this.#snapshot.scan(
      stored,
      undefined,
      (key, record) => {
        isNewer = equalBytes(key, stored) && modRevisionOf(record) > this.revision;
        return false;
      },
      { borrow: true },
    );
    return isNewer;
  }
}

const TABLES_MAX = 4;
/** Longer than a client takes from one page to the next. */
const IDLE_MS_MAX = 30_000;

export class PastTables {
  readonly #store: Pick<Store, 'snapshot'>;
  readonly #clock: Clock;
  readonly #heldBytesMax: number;
  /** Most recently used first. */
  #tables: PastTable[] = [];
  #cancelClear: () => void = () => {};

  constructor(store: Pick<Store, 'snapshot'>, clock: Clock, heldBytesMax: number) {
    this.#store = store;
    this.#clock = clock;
    this.#heldBytesMax = heldBytesMax;
  }

  /** Whether the table of this revision is ready, so that reading it costs no more than reading the newest. */
  has(revision: Revision): boolean {
    return this.#tables.some((table) => table.revision === revision && table.isReady);
  }

  /** Runs `read` on the table as of `revision`. */
  *read<T>(revision: Revision, read: (table: TableReader) => Steps<T>): Steps<T> {
    const past = this.#find(revision);
    past.readers++;
    try {
      return yield* read(yield* past.open());
    } finally {
      past.readers--;
      this.#trim();
      this.#clearWhenIdle();
    }
  }

  /** Called after each commit. Counts the replaced records that the snapshots keep in memory. */
  published(revisions: readonly RevisionChanges[]): void {
    if (this.#tables.length === 0) return;
    let bytes = 0;
    for (const { changes } of revisions) {
      for (const { key, after, before } of changes) {
        // The key is held three times: with the former record, in the log, and in the attachment to its lease.
        bytes += 3 * key.length + (after?.length ?? 0) + 2 * (before?.length ?? 0);
      }
    }
    for (const past of this.#tables) past.heldBytes += bytes;
    this.#trim();
  }

  /** Frees all tables that are not being read. */
  clear(): void {
    this.#cancelClear();
    this.#trim(0);
  }

  #clearWhenIdle(): void {
    this.#cancelClear();
    const atMs = this.#clock.now() + IDLE_MS_MAX;
    this.#cancelClear = this.#clock.wakeAt(atMs, () => this.clear(), true);
  }

  #find(revision: Revision): PastTable {
    const index = this.#tables.findIndex((table) => table.revision === revision);
    const [known] = index < 0 ? [] : this.#tables.splice(index, 1);
    const past = known ?? this.#create(revision);
    this.#tables.unshift(past);
    return past;
  }

  #create(revision: Revision): PastTable {
    this.#trim(TABLES_MAX - 1);
    const snapshot = this.#store.snapshot();
    const state = decodeState(snapshot.get(STATE_KEY));
    if (revision >= state.compactRevision) return new PastTable(snapshot, revision);
    snapshot.release();
    throw compactedError(revision, state);
  }

  #trim(tablesMax: number = TABLES_MAX): void {
    let heldBytes = 0;
    this.#tables = this.#tables.filter((past, index) => {
      heldBytes += past.heldBytes;
      const isUseful = past.isReady && index < tablesMax && heldBytes <= this.#heldBytesMax;
      if (past.readers > 0 || isUseful) return true;
      past.release();
      return false;
    });
  }
}

/** The version of one key as of `revision`, found without a rollback of the table. May return a view. */
export function* versionAt(
  table: TableReader,
  key: Bytes,
  revision: Revision,
): Steps<Bytes | undefined> {
  const live = table.get(liveKey(key), true);
  if (live && modRevisionOf(live) <= revision) return live;
  const cursor = new LogCursor(revision + 1);
  let first: LoggedChange | undefined;
  const look = (change: LoggedChange): number => {
    if (!first && equalBytes(change.key, key))
      first = { ...change, before: change.before?.slice() };
    return 0;
  };
  while (cursor.advance(table, undefined, look) && !first) yield;
  return first?.before;
}
