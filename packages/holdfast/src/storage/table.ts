/**
 * The interface between a store's logic and its storage. All data lives in one ordered `Table` with
 * byte keys and values, and a `Store` makes changes to it durable.
 *
 * Keys sort as unsigned bytes. Don't modify a key's array after passing it in.
 */
import type { Bytes } from '../base/bytes.ts';

export interface ScanOptions {
  /** Scan from the last key to the first. */
  readonly reverse?: boolean;
  /** Pass `visit` views instead of copies. They're only valid until it returns. */
  readonly borrow?: boolean;
}

export interface TableReader {
  /**
   * Returns a copy of the value, or with `borrow`, a view that's only valid until the table
   * changes. Borrow unless you need to keep the value, because one request can read a 1 MB value
   * thousands of times.
   */
  get(key: Bytes, borrow?: boolean): Bytes | undefined;
  /**
   * Visits the keys `start <= key < end` in order until `visit` returns false. If `end` is
   * undefined, the range has no upper bound. `visit` must not change the table, but it may keep the
   * bytes that it receives unless `borrow` is set.
   */
  scan(
    start: Bytes,
    end: Bytes | undefined,
    visit: (key: Bytes, value: Bytes) => boolean,
    options?: ScanOptions,
  ): void;
  /** Counts the keys `start <= key < end`. This takes microseconds even for a million keys. */
  count(start: Bytes, end: Bytes | undefined): number;
  /** The size in memory of all records whose keys begin with this byte. */
  bytesOf(firstByte: number): number;
}

/** A point-in-time view of the table. Changing a snapshot doesn't affect the original. */
export interface Snapshot extends TableReader {
  put(key: Bytes, value: Bytes): void;
  remove(key: Bytes): void;
  /** Frees the snapshot and any records that it was keeping in memory. */
  release(): void;
}

export interface Table extends TableReader {
  /** Copies the key and the value. */
  put(key: Bytes, value: Bytes): void;
  /** Returns whether the key existed. */
  remove(key: Bytes): boolean;
  /** Removes all keys `start <= key < end`. */
  removeRange(start: Bytes, end: Bytes): void;
  /** Takes a snapshot in microseconds, at any size. It may include changes that aren't durable. */
  snapshot(): Snapshot;
}

/** A table with atomic, durable commits. Each embedded store has its own implementation. */
export interface Store {
  /** A view of the table that includes exactly the durable commits. */
  readonly committed: TableReader;
  /** Changes whenever `committed` does. */
  readonly dataVersion: number;
  /** Throws if `committed` may be out of date. Reading `committed` runs the same check. */
  ensureReadable(): void;
  /**
   * Runs `callback` on the table as an atomic commit. Once the commit is durable, it appears in
   * `committed` and the promise resolves. `callback` sees all earlier commits, durable or not.
   * Don't call `commit` again until `callback` has started.
   *
   * If a commit fails, this call and all later calls reject, and the commit may or may not be
   * durable. An exception from `callback` also counts as a failure. `callback` is expected to
   * validate before it changes anything, so an exception indicates a bug.
   */
  commit<T>(callback: (table: Table) => T): Promise<T>;
  /** Whether the batch is large enough that the commit's callback should return soon. */
  readonly isBatchFull?: boolean;
  /** Takes a snapshot of `committed` in microseconds, at any size. */
  snapshot(): Snapshot;
  /** Returns how many bytes are allocated, and how many of those are in use. */
  size(): { readonly totalBytes: number; readonly inUseBytes: number };
  /** Whether the disk is full and the store's reserved space is running low. */
  readonly isDiskReserveLow?: boolean;
  /** Whether the disk is full and there's only enough reserved space for deletes and compaction. */
  readonly isDiskFull?: boolean;
  close(): Promise<void>;
}
