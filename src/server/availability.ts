/**
 * Ends long-lived calls (watches, renewal streams, lock queues, observers) at the start of a
 * graceful shutdown, with a status that makes clients reconnect to another server.
 *
 * These calls do not end by themselves. Without this they would use up the grace period and then be
 * cut off without a status. Short calls finish meanwhile. Clients lose nothing: a watch resumes
 * after the last revision that it received, and a waiter keeps its place in the queue through its
 * lease.
 */
import { abortable, type LinkedAbort, linkAbort } from '../base/abort.ts';
import { rpcError } from '../wire/messages/status.ts';

export class Shutdown {
  readonly #controller = new AbortController();

  get begun(): boolean {
    return this.#controller.signal.aborted;
  }

  /** Ends all linked calls. Calls that link later end at once. */
  begin(): void {
    this.#controller.abort(rpcError('stopped'));
  }

  /** A signal that aborts with the call or when shutdown begins. Call `unlink` in `finally`. */
  link(signal: AbortSignal): LinkedAbort {
    return linkAbort(signal, this.#controller.signal);
  }

  /** Runs `work`, but rejects as soon as the call ends or shutdown begins. */
  async abortable<T>(signal: AbortSignal, work: (over: AbortSignal) => Promise<T>): Promise<T> {
    const over = this.link(signal);
    try {
      return await abortable(work(over.signal), over.signal);
    } finally {
      over.unlink();
    }
  }

  /** Passes on the requests of a stream. Throws when the call ends or shutdown begins. */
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
