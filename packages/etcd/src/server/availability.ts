/**
 * Tracks whether the server is accepting calls. It stops accepting them during shutdown and while
 * it can't reach its store.
 *
 * In both cases, long-lived calls (watches, renewal streams, lock waits, and observers) are closed
 * with a status that makes clients reconnect to another server. Clients don't lose anything: a
 * watch resumes after the last revision it received, and a waiter's lease keeps its place in the
 * queue.
 */
import { abortable, type LinkedAbort, linkAbort } from 'holdfast/internal';
import { rpcError } from '../wire/messages/status.ts';

/** etcd's error for a member without a quorum. Clients know that the call had no effect, and try another server. */
export const STORE_LOST: Error = rpcError('noLeader');

export class Availability {
  readonly #shutdown = new AbortController();
  /** Aborted while the store is lost. */
  #outage = new AbortController();
  #isLeaving = false;
  readonly #listeners = new Set<() => void>();

  /** Aborts when the shutdown begins. */
  get shutdown(): AbortSignal {
    return this.#shutdown.signal;
  }

  get hasStore(): boolean {
    return !this.#outage.signal.aborted;
  }

  /** Why load balancers should send no clients. Undefined if the server is ready. */
  get unreadyReason(): string | undefined {
    if (this.#isLeaving) return 'server is shutting down';
    return this.hasStore ? undefined : "server can't reach its store";
  }

  /** Calls `listener` when `unreadyReason` changes. Returns a function that removes it. */
  onChange(listener: () => void): () => void {
    this.#listeners.add(listener);
    return () => this.#listeners.delete(listener);
  }

  requireStore(): void {
    if (!this.hasStore) throw STORE_LOST;
  }

  /** Returns whether the state changed. Has no effect during shutdown. */
  setHasStore(hasStore: boolean): boolean {
    if (hasStore === this.hasStore || this.shutdown.aborted) return false;
    if (hasStore) this.#outage = new AbortController();
    else this.#outage.abort(STORE_LOST);
    for (const listener of this.#listeners) listener();
    return true;
  }

  /** The server is not ready from now on, but still serves. */
  announceShutdown(): void {
    this.#isLeaving = true;
    for (const listener of this.#listeners) listener();
  }

  /** Ends all linked calls. Calls that link later end at once. */
  beginShutdown(): void {
    this.#shutdown.abort(rpcError('stopped'));
  }

  /** A signal that aborts with the call, or when the server becomes unavailable. Call `unlink` in `finally`. */
  link(signal: AbortSignal): LinkedAbort {
    return linkAbort(signal, this.shutdown, this.#outage.signal);
  }

  /** Runs `work`, but rejects as soon as the call ends or the server becomes unavailable. */
  async abortable<T>(signal: AbortSignal, work: (over: AbortSignal) => Promise<T>): Promise<T> {
    const over = this.link(signal);
    try {
      return await abortable(work(over.signal), over.signal);
    } finally {
      over.unlink();
    }
  }

  /** Passes on the requests of a stream. Throws when the call ends or the server becomes unavailable. */
  async *abortableRequests<T>(requests: AsyncIterable<T>, signal: AbortSignal): AsyncGenerator<T> {
    const iterator = requests[Symbol.asyncIterator]();
    try {
      for (;;) {
        const step = await this.abortable(signal, () => iterator.next());
        if (step.done) return;
        yield step.value;
      }
    } finally {
      // Not awaited: `return` settles only after the pending `next`, which may never settle.
      iterator.return?.().catch(() => {});
    }
  }
}
