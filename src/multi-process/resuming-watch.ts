/**
 * A watch that continues when its engine is replaced. It is created again on the next engine, from the first
 * revision that it has not delivered.
 *
 * The inner watch always requests progress notifications, even if the reader does not want them. Otherwise a watch
 * without events would start again from a revision that was compacted long ago. The last notification comes when the
 * engine is closed or has failed. A guest process may miss that notification, so its heartbeat also requests progress
 * (`membership.ts`).
 */
import { HoldfastError } from '../model/errors.ts';
import type { Revision } from '../model/transaction.ts';
import { type WatchProducer, WatchQueue } from '../model/watch/queue.ts';
import { supportListener } from '../model/watch/relay.ts';
import type {
  ListenableWatch,
  Watch,
  WatchBatch,
  WatchListener,
  WatchRequest,
} from '../model/watch/watch.ts';

export interface WatchSource {
  /** Opens the watch on the current engine. Waits if there is none. */
  open(request: WatchRequest): Promise<Watch>;
  /** Whether the error means that the engine is lost, rather than that it refused the watch. */
  isGone(error: HoldfastError): boolean;
}

export function openResumingWatch(request: WatchRequest, source: WatchSource): Watch {
  const watch = new ResumingWatch(request, source);
  void watch.open();
  return watch.queue;
}

class ResumingWatch implements WatchProducer, WatchListener {
  readonly queue: WatchQueue = new WatchQueue(this);
  readonly #source: WatchSource;
  readonly #request: WatchRequest;
  #next: Revision;
  /** The watch on the current engine; `undefined` until it is created. */
  #inner: ListenableWatch | undefined;
  /** The reader has requested progress. From then on it gets all notifications. */
  #isProgressWanted = false;

  constructor(request: WatchRequest, source: WatchSource) {
    this.#request = request;
    this.#source = source;
    this.#next = Math.max(0, request.startRevision ?? 0);
  }

  /** Creates the inner watch, and creates it again on the next engine when the current one is lost. */
  async open(): Promise<void> {
    try {
      const inner = supportListener(await this.#source.open(this.#requestFromHere()));
      const header = await inner.created;
      // A watch without a start revision starts when it is first created, not when it is created again.
      if (this.#next === 0) this.#next = header.revision + 1;
      this.#inner = inner;
      this.queue.confirmCreated(header);
      if (this.queue.hasEnded) return this.onEnd();
      if (this.#isProgressWanted) inner.requestProgress();
      inner.listen(this);
    } catch (error) {
      this.onError(HoldfastError.from(error));
    }
  }

  onDrained(): void {
    this.#inner?.resume();
  }

  /** Does not wait for the inner watch, which may not exist for a while during a takeover. */
  onEnd(): void {
    void this.#inner?.close();
  }

  requestProgress(): void {
    this.#isProgressWanted = true;
    this.#inner?.requestProgress();
  }

  #requestFromHere(): WatchRequest {
    // Passes a negative revision on unchanged, so that the engine refuses it.
    if ((this.#request.startRevision ?? 0) < 0) return this.#request;
    return { ...this.#request, startRevision: this.#next, progressNotify: true };
  }

  get full(): boolean {
    return !this.queue.isReady && !this.#inner?.hasEnded;
  }

  onBatch(batch: WatchBatch): void {
    const fresh = this.#filterBatch(batch);
    if (fresh) this.queue.push(fresh);
  }

  onError(error: HoldfastError): void {
    this.#inner = undefined;
    if (this.queue.hasEnded) return;
    if (this.#source.isGone(error)) void this.open();
    else this.queue.fail(error);
  }

  /**
   * Removes events that were already delivered, and progress notifications that the reader did not request.
   */
  #filterBatch(batch: WatchBatch): WatchBatch | undefined {
    const [first] = batch.events;
    if (first === undefined) {
      this.#next = Math.max(this.#next, batch.header.revision + 1);
      return this.#isProgressWanted || this.#request.progressNotify ? batch : undefined;
    }
    if (first.kv.modRevision >= this.#next) {
      this.#next = batch.events[batch.events.length - 1]!.kv.modRevision + 1;
      return batch;
    }
    const events = batch.events.filter((event) => event.kv.modRevision >= this.#next);
    const last = events[events.length - 1];
    if (!last) return undefined;
    this.#next = last.kv.modRevision + 1;
    return { header: batch.header, events };
  }
}
