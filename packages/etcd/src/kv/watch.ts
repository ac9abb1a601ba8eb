/**
 * Watch types. A watch delivers events in revision order, and events from the same revision always
 * arrive together.
 */
import type { KeyRange } from './range.ts';
import type { Header, KeyValue, Revision } from './transaction.ts';

export interface WatchRequest extends KeyRange {
  /** The first revision to report. By default, the watch only reports new changes. */
  readonly startRevision?: Revision;
  /** Leaves out puts. */
  readonly noPut?: boolean;
  /** Leaves out deletes. */
  readonly noDelete?: boolean;
}

export interface WatchEvent {
  readonly type: 'put' | 'delete';
  /** For a delete, only `key` and `modRevision` are set. */
  readonly kv: KeyValue;
}

export interface WatchBatch {
  /** Has the revision of the last event. The empty first batch has etcd's current revision. */
  readonly header: Header;
  readonly events: readonly WatchEvent[];
}
