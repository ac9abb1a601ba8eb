/**
 * Watch types. A watch delivers events in revision order, and events from the same revision always
 * arrive together.
 */
import type { HoldfastError } from 'holdfast';
import { invalidArgument } from 'holdfast/backend';
import { type Interval, interval, isEmptyInterval, type KeyRange } from '../range.ts';
import type { Header, KeyValue, Revision } from '../transaction.ts';

export interface Event {
  readonly type: 'put' | 'delete';
  /** For a delete only `key` and `modRevision` are set; the rest is empty or 0. */
  readonly kv: KeyValue;
  /** The previous version, if it was requested, existed, and is not compacted. */
  readonly prevKv?: KeyValue | undefined;
}

export interface WatchRequest extends KeyRange {
  /** The first revision to report. If it is 0 or absent, the watch reports later changes only. */
  readonly startRevision?: Revision;
  readonly prevKv?: boolean;
  /** Do not report puts. */
  readonly noPut?: boolean;
  /** Do not report deletes. */
  readonly noDelete?: boolean;
  /** Report progress from time to time if there are no events. */
  readonly progressNotify?: boolean;
}

const FIRST_KEY = Uint8Array.of(0);

/** The keys that a watch reports. An empty key in the request means the first possible key. */
export function watchedInterval(request: WatchRequest): Interval {
  return interval(request.key.length === 0 ? { ...request, key: FIRST_KEY } : request);
}

/** The reason why no kv creates this watch, if there is one. */
export function refusalOfWatch(request: WatchRequest): HoldfastError | undefined {
  if (!isEmptyInterval(watchedInterval(request))) return undefined;
  return invalidArgument("Can't watch an empty key range.");
}

export interface WatchBatch {
  /** With this batch, all events up to `header.revision` have been delivered. */
  readonly header: Header;
  /** A batch without events is a progress notification. */
  readonly events: readonly Event[];
}

/**
 * A running watch. The iteration ends without an error only after `close()`. If the watch cannot continue, it
 * throws a HoldfastError (`compacted`, `unavailable`, `closed`).
 */
export interface Watch extends AsyncIterable<WatchBatch>, AsyncDisposable {
  /**
   * Resolves when the watch is created, with the revision after which it starts. Rejects if it is refused.
   */
  readonly created: Promise<Header>;
  /** Asks for a progress notification as soon as the watch has caught up. */
  requestProgress(): void;
  close(): Promise<void>;
}

/** Receives the batches of a watch by callback, which saves a promise for each batch. */
export interface WatchListener {
  /** While this is true, batches are queued, as for a slow reader. */
  readonly full: boolean;
  onBatch(batch: WatchBatch): void;
  /** The watch has failed. All earlier batches have been delivered. */
  onError(error: HoldfastError): void;
}

/** A watch that supports a listener instead of iteration. */
export interface ListenableWatch extends Watch {
  /**
   * Whether the watch was closed or failed. Its listener may not have received the final batches
   * yet.
   */
  readonly hasEnded: boolean;
  /** Call this once. Several watches may deliver the same batch object. */
  listen(listener: WatchListener): void;
  /** Continues after the listener was full. */
  resume(): void;
}

/** The memory that an event takes besides its key and values. */
const EVENT_BYTES = 200;

/** Caches the weights of long lists, because thousands of watches may share one list. */
const WEIGHTS = new WeakMap<readonly Event[], number>();
const LONG_LIST_EVENTS = 64;

/** Estimates the memory of events that wait for a slow reader. */
export function weighEvents(events: readonly Event[]): number {
  if (events.length < LONG_LIST_EVENTS) return sumWeights(events);
  if (!WEIGHTS.has(events)) WEIGHTS.set(events, sumWeights(events));
  return WEIGHTS.get(events)!;
}

function sumWeights(events: readonly Event[]): number {
  let bytes = 0;
  for (const { kv, prevKv } of events) {
    bytes += EVENT_BYTES + kv.key.length + kv.value.length + (prevKv?.value.length ?? 0);
  }
  return bytes;
}
