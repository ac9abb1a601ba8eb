/**
 * Decides when a client should write its requests before the end of the event-loop turn.
 *
 * Usually all requests of a turn are written together at its end. But a peer that has answered all earlier requests is
 * idle until then. It answers a whole batch, the client then sends the next batch, and the two sides never work at the
 * same time. Writing the first half of the requests early breaks this pattern: from then on each side works on one half
 * while the other side works on the other.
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
