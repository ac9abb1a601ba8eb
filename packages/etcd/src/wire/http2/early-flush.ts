/**
 * Decides when a client should flush its requests before the end of the event loop turn.
 *
 * Normally, all requests are written together at the end of the turn. But a peer that has already
 * responded to every earlier request sits idle until then, so the two sides alternate whole batches
 * and never work at the same time. Flushing the first half of the requests early breaks that
 * pattern. From then on, each side works on one half while the other side handles the rest.
 */

/** Fewer requests do not justify a separate write, or a separate commit on the server. */
const EARLY_REQUESTS_MIN = 16;

export class EarlyFlush {
  /** Complete requests that are not written yet. */
  #unsent = 0;
  /** Complete requests without a complete response, unsent ones included. */
  #awaited = 0;
  /** Calls that have ended since requests were last written. */
  #ended = 0;

  /** Call this when a request is complete. */
  requestCompleted(): void {
    this.#unsent++;
    this.#awaited++;
  }

  /** Call this when a call has ended. `awaited`: its request was complete. */
  callEnded(awaited: boolean): void {
    if (awaited) this.#awaited--;
    this.#ended++;
  }

  flushed(): void {
    if (this.#unsent === 0) return;
    this.#unsent = 0;
    this.#ended = 0;
  }

  /**
   * Whether the peer has answered all requests that were sent, and enough new ones are ready: at least half as many as
   * the calls that have ended since requests were last written.
   */
  get isPeerIdle(): boolean {
    const unsent = this.#unsent;
    return unsent >= EARLY_REQUESTS_MIN && unsent === this.#awaited && unsent * 2 >= this.#ended;
  }
}
