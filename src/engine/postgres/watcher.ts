/**
 * One watch: the next revision that it needs, and the events that its reader wants.
 *
 * The memory for slow readers is limited. When it is used up, the watch falls behind. It reads the log again
 * when the reader has taken the queued batches. If that part of the log has been compacted, the watch fails.
 */
import type { Interval } from '../../kv/model/range.ts';
import type { Header, Revision } from '../../kv/model/transaction.ts';
import { type QueueMemory, type WatchProducer, WatchQueue } from '../../kv/model/watch/queue.ts';
import { type Event, type WatchRequest, watchedInterval } from '../../kv/model/watch/watch.ts';

/** The part of the follower that a watcher uses. */
export interface WatchFeed {
  readonly memory: QueueMemory;
  /** Called for a new watch, when a reader needs more events, and for a request for progress. */
  wake(): void;
  leave(watcher: Watcher): void;
}

export class Watcher implements WatchProducer {
  readonly queue: WatchQueue;
  readonly range: Interval;
  readonly request: WatchRequest;
  /** The history to which the position belongs; see `Exchange.historyOf`. */
  history: string;
  readonly #feed: WatchFeed;
  /** The next revision that the watch needs; `undefined` until the watch is created. */
  next: Revision | undefined;
  isProgressWanted = false;
  /** There was no batch since the last call of `Follower.tick`. */
  isQuiet = true;
  /** No more events are read for this watch until its reader continues. */
  full = false;

  constructor(request: WatchRequest, feed: WatchFeed, history: string) {
    this.request = request;
    this.history = history;
    this.#feed = feed;
    this.queue = new WatchQueue(this, feed.memory);
    this.range = watchedInterval(request);
  }

  place(header: Header, next: Revision): void {
    this.next = next;
    this.queue.confirmCreated(header);
  }

  /** Takes the events of its range up to `header.revision`, unless the reader is too slow. */
  offer(header: Header, events: readonly Event[]): void {
    const wanted = events.filter((event) => this.#wants(event)).map((event) => this.#trim(event));
    this.full = wanted.length > 0 && !this.queue.offer({ header, events: wanted });
    if (this.full) return;
    if (wanted.length > 0) this.isQuiet = false;
    this.next = Math.max(this.next ?? 0, header.revision + 1);
  }

  reportProgress(header: Header): void {
    this.isQuiet = false;
    this.isProgressWanted = false;
    this.queue.push({ header, events: [] });
  }

  requestProgress(): void {
    this.isProgressWanted = true;
    this.#feed.wake();
  }

  onDrained(): void {
    if (!this.full) return;
    this.full = false;
    this.#feed.wake();
  }

  onEnd(): void {
    this.#feed.leave(this);
  }

  #wants(event: Event): boolean {
    const { noPut, noDelete } = this.request;
    if (event.kv.modRevision < (this.next ?? 0)) return false;
    return !(event.type === 'put' ? noPut : noDelete);
  }

  #trim(event: Event): Event {
    return this.request.prevKv ? event : { type: event.type, kv: event.kv };
  }
}
