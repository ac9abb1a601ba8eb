/**
 * The interface between the rules of a store and its storage: an ordered table from bytes to bytes, and a store
 * that makes its changes durable. Keys are in the order of unsigned bytes. A key array must not change after it was
 * passed.
 *
 * All data of a store is in one such table.
 */
import type { Bytes } from '../base/bytes.ts';

export interface ScanOptions {
  /** From the last key to the first. */
  readonly reverse?: boolean;
  /** `visit` gets views instead of copies. They are valid only until it returns. */
  readonly borrow?: boolean;
}

export interface TableReader {
  /**
   * Returns a copy. With `borrow` it returns a view, which is valid only until the table changes. Borrow unless the
   * record is kept, because a request can name a value of a megabyte thousands of times.
   */
  get(key: Bytes, borrow?: boolean): Bytes | undefined;
  /**
   * Visits the keys `start <= key < end` in order until `visit` returns false. Without an `end` the range is
   * unbounded. `visit` must not change the table. It owns the bytes that it gets, except with `borrow`.
   */
  scan(
    start: Bytes,
    end: Bytes | undefined,
    visit: (key: Bytes, value: Bytes) => boolean,
    options?: ScanOptions,
  ): void;
  /** Counts the keys `start <= key < end`. For a million keys this takes microseconds. */
  count(start: Bytes, end: Bytes | undefined): number;
  /** The size in memory of all records whose keys begin with this byte. */
  bytesOf(firstByte: number): number;
}

/** The table as of one point in time. Changes to a snapshot do not affect the original. */
export interface Snapshot extends TableReader {
  put(key: Bytes, value: Bytes): void;
  remove(key: Bytes): void;
  /** Frees the snapshot, with the records that it kept in memory. */
  release(): void;
}

export interface Table extends TableReader {
  /** Copies the key and the value. */
  put(key: Bytes, value: Bytes): void;
  /** Returns whether the key existed. */
  remove(key: Bytes): boolean;
  /** Removes all keys `start <= key < end`. */
  removeRange(start: Bytes, end: Bytes): void;
  /** Takes microseconds for any size. The snapshot may show changes that are not durable yet. */
  snapshot(): Snapshot;
}

/** A table with atomic, durable commits. Each embedded store has its own implementation. */
export interface Store {
  /** The table with all durable commits, and nothing else. */
  readonly committed: TableReader;
  /** Changes whenever `committed` shows something new. */
  readonly dataVersion: number;
  /** Throws if `committed` may be out of date. Reading `committed` does the same. */
  ensureReadable(): void;
  /**
   * Runs `callback` on the table as an atomic commit. Resolves when the commit is durable; `committed` shows it
   * only then. `callback` sees all earlier commits, durable or not. The next call is allowed when `callback` has
   * started.
   *
   * If a commit fails, this and all later calls reject. The failed commit may or may not be
   * durable. An exception from `callback` counts as a failure, too. `callback` must check before it changes anything,
   * so an exception means a fault in the software.
   */
  commit<T>(callback: (table: Table) => T): Promise<T>;
  /** `callback` should return soon, because the batch is large. */
  readonly isBatchFull?: boolean;
  /** A snapshot of `committed`. Takes microseconds for any size. */
  snapshot(): Snapshot;
  /** Allocated bytes, and how many of them are in use. */
  size(): { readonly totalBytes: number; readonly inUseBytes: number };
  /** The disk is full, and the space that the store has reserved is nearly used up. */
  readonly isDiskReserveLow?: boolean;
  /** The disk is full, and the reserved space is only enough for deletes and compaction. */
  readonly isDiskFull?: boolean;
  close(): Promise<void>;
}
