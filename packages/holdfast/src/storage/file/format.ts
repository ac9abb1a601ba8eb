/**
 * Describes what the file layer needs to know about a table's records. A directory's format never
 * changes.
 */
import type { Bytes } from '../../base/bytes.ts';
import type { Table, TableReader } from '../table.ts';

/** Don't reorder these, because checkpoints store the format as an index into this list. */
export const FORMAT_NAMES = ['server', 'locks'] as const;
export type FormatName = (typeof FORMAT_NAMES)[number];

export interface Format {
  readonly name: FormatName;
  /** The size at which a batch stops accepting commits. Reserved disk space scales with it. */
  readonly batchBytes: number;
  readonly log?: LogEncoding;
  /** Returns `undefined` if the table hasn't issued any tokens in this format. */
  progress(table: TableReader): Progress | undefined;
  /**
   * Starts a new epoch in a restored or copied table. Future tokens will be higher than all known
   * ones, and existing sessions can't be renewed.
   */
  beginEpoch(table: Table, known: KnownEpoch, wallMs: number): Progress;
}

interface Progress {
  /** Always 0 if the format doesn't number its epochs. */
  readonly epochNumber: number;
  /** The highest token. */
  readonly revision: number;
}

export interface KnownEpoch extends Progress {
  /** The wall-clock time when the store's progress was last recorded. */
  readonly atMs: number;
}

/** Describes a table's own change log, so that the journal can avoid storing each change twice. */
export interface LogEncoding {
  isLogKey(key: Bytes): boolean;
  /** Returns the key as it appears in the log, or `undefined` if its changes aren't logged. */
  loggedKey(key: Bytes): Bytes | undefined;
  /** Returns the number of changes in a log record. */
  count(record: Bytes): number;
  encode(changes: readonly KeyChange[]): Bytes;
  /** Returns the log's size in memory. */
  bytes(table: TableReader): number;
}

export interface KeyChange {
  readonly key: Bytes;
  readonly before: Bytes | undefined;
  readonly after: Bytes | undefined;
}
