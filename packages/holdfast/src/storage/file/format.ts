/** What the files of a store must know about the records in its table. A directory has one format for good. */
import type { Bytes } from '../../base/bytes.ts';
import type { Table, TableReader } from '../table.ts';

/** Checkpoints store the index of the name. */
export const FORMAT_NAMES = ['server', 'locks'] as const;
export type FormatName = (typeof FORMAT_NAMES)[number];

export interface Format {
  readonly name: FormatName;
  /** A batch takes no more commits at this size. The disk space that a store reserves is in proportion to it. */
  readonly batchBytes: number;
  readonly log?: LogEncoding;
  /** `undefined` if the table has granted no token in this format. */
  progress(table: TableReader): Progress | undefined;
  /** For a backup or a copy: makes all later tokens higher than the known ones, and lets no session be renewed. */
  beginEpoch(table: Table, known: KnownEpoch, wallMs: number): Progress;
}

interface Progress {
  /** 0 in a format without epoch numbers. */
  readonly epochNumber: number;
  /** The highest token. */
  readonly revision: number;
}

export interface KnownEpoch extends Progress {
  /** Wall-clock time of the last record about the store. */
  readonly atMs: number;
}

/** For a table with a log of its own changes, which the journal need not store a second time. */
export interface LogEncoding {
  isLogKey(key: Bytes): boolean;
  /** The key as the log names it; `undefined` if its changes are not logged. */
  loggedKey(key: Bytes): Bytes | undefined;
  /** The number of changes in a record of the log. */
  count(record: Bytes): number;
  encode(changes: readonly KeyChange[]): Bytes;
  /** The size of the log in memory. */
  bytes(table: TableReader): number;
}

export interface KeyChange {
  readonly key: Bytes;
  readonly before: Bytes | undefined;
  readonly after: Bytes | undefined;
}
