/** Tracks one etcd watch's position, and whether it's paused for a slow reader. */
import { HoldfastError } from 'holdfast';
import type { Interval } from '../../model/range.ts';
import type { Header, Revision } from '../../model/transaction.ts';
import { type QueueMemory, type WatchProducer, WatchQueue } from '../../model/watch/queue.ts';
import { type WatchBatch, type WatchRequest, watchedInterval } from '../../model/watch/watch.ts';

export interface WatchOwner {
  readonly memory: QueueMemory;
  create(watch: EtcdWatch): void;
  /** Cancels the watch at the server. It may be created again later. */
  cancel(watch: EtcdWatch): void;
  readerEnded(watch: EtcdWatch): void;
  progress(): void;
}

export class EtcdWatch implements WatchProducer {
  readonly queue: WatchQueue;
  /** The id on the current stream. */
  id = 0;
  readonly range: Interval;
  readonly #owner: WatchOwner;
  readonly #request: WatchRequest;
  /** The first revision that is not delivered yet; 0 until the server has reported the current one. */
  #next: Revision;
  /** Nothing in the range changed from `#next` to this revision. */
  #quietUntil: Revision = 0;
  #seen: Header = { revision: 0, epochNumber: 0 };
  #paused = false;
  #isProgressWanted = false;

  constructor(request: WatchRequest, owner: WatchOwner) {
    this.#request = request;
    this.#owner = owner;
    this.queue = new WatchQueue(this, owner.memory);
    this.#next = Math.max(0, request.startRevision ?? 0);
    this.range = watchedInterval(request);
    if ((request.startRevision ?? 0) < 0) {
      this.queue.fail(
        new HoldfastError('compacted', "A watch can't start before the first revision."),
      );
    }
  }

  /** The reader is too slow, so the watch is cancelled at the server until the reader continues. */
  get paused(): boolean {
    return this.#paused;
  }

  get isProgressWanted(): boolean {
    return this.#isProgressWanted;
  }

  /** Up to this revision, all events in the range have been delivered. */
  get position(): Revision {
    return Math.max(this.#next - 1, this.#quietUntil);
  }

  /** The newest header of the watch. If the epoch number has changed since, its position is outdated. */
  get seen(): Header {
    return this.#seen;
  }

  /**
   * The request that continues from here. It skips revisions without events, because they may be compacted.
   */
  requestFromHere(): WatchRequest {
    return { ...this.#request, startRevision: this.#next === 0 ? 0 : this.position + 1 };
  }

  wasCreated(header: Header): void {
    // A watch without a start revision starts when it is first created, not when it is created again.
    if (this.#next === 0) this.#next = header.revision + 1;
    this.#seen = header;
    this.queue.confirmCreated(header);
  }

  receive({ header, events: received }: WatchBatch): void {
    if (this.#paused) return;
    const events = received.filter((event) => event.kv.modRevision >= this.#next);
    const last = events[events.length - 1];
    if (received.length > 0 && !last) return;
    // While a watch is behind, the header has the newest revision of the store, and not that of the events.
    const revision = last?.kv.modRevision ?? header.revision;
    if (!this.queue.offer({ header: { ...header, revision }, events })) {
      this.#paused = true;
      this.#owner.cancel(this);
      return;
    }
    if (last) this.#next = last.kv.modRevision + 1;
    else this.#quietUntil = header.revision;
    this.#seen = header;
  }

  progress(header: Header): void {
    if (!this.#isProgressWanted || this.#paused || header.revision < this.#next - 1) return;
    this.#isProgressWanted = false;
    this.#quietUntil = header.revision;
    this.queue.push({ header, events: [] });
  }

  requestProgress(): void {
    this.#isProgressWanted = true;
    this.#owner.progress();
  }

  onDrained(): void {
    if (!this.#paused) return;
    this.#paused = false;
    this.#owner.create(this);
  }

  onEnd(): void {
    this.#owner.readerEnded(this);
  }
}
