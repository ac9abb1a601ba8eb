/**
 * The interface between a store's logic and its storage. All data lives in one ordered `Table` with
 * byte keys and values, and a `FileStore` makes changes to it durable.
 *
 * Keys sort as unsigned bytes. Don't modify a key's array after passing it in.
 */
import type { Bytes } from '../base/bytes.ts';

export interface ScanOptions {
  /** Pass `visit` views instead of copies. They're only valid until it returns. */
  readonly borrow?: boolean;
}

export interface TableReader {
  /**
   * Returns a copy of the value, or with `borrow`, a view that's only valid until the table
   * changes.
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
  /** The size in memory of all records whose keys begin with this byte. */
  bytesOf(firstByte: number): number;
}

/** A point-in-time view of the table. */
export interface Snapshot extends TableReader {
  /** Frees the snapshot and any records that it was keeping in memory. */
  release(): void;
}

export interface Table extends TableReader {
  /** Copies the key and the value. */
  put(key: Bytes, value: Bytes): void;
  /** Returns whether the key existed. */
  remove(key: Bytes): boolean;
}
