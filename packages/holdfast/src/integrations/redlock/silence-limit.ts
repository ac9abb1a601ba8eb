/**
 * A shared timeout that fails all requests together when none of them has had a response for a
 * while. That way, a request doesn't fail just because it's queued behind many others, and requests
 * don't need their own timers or signals.
 */
import { createSharedController, onAbort } from '../../base/abort.ts';
import type { Clock } from '../../base/clock.ts';
import { RESPONSE_MS_MAX, type Requests } from '../../client/session/requests.ts';

/**
 * We count checks instead of elapsed time, so a blocked event loop only counts as one check and
 * isn't blamed on Redis.
 */
const CHECK_MS = 250;

export class SilenceLimit {
  readonly #clock: Clock;
  readonly #requests: Requests;
  #controller = createSharedController();
  #open = 0;
  #silentMs = 0;
  #hasTimer = false;

  constructor(clock: Clock, requests: Requests, closed: AbortSignal) {
    this.#clock = clock;
    this.#requests = requests;
    onAbort(closed, () => this.#controller.abort(closed.reason));
  }

  /**
   * Runs a request, which must stop when its signal aborts. Throws `unavailable` on a timeout, and
   * `closed` after `quit`.
   */
  async run<T>(request: (signal: AbortSignal) => Promise<T>): Promise<T> {
    const { signal } = this.#controller;
    signal.throwIfAborted();
    this.#open++;
    if (!this.#hasTimer) this.#check();
    try {
      return await request(signal);
    } finally {
      this.#open--;
      this.#silentMs = 0;
    }
  }

  #check(): void {
    this.#hasTimer = this.#open > 0 && !this.#controller.signal.aborted;
    if (!this.#hasTimer) return;
    if (this.#silentMs >= RESPONSE_MS_MAX) {
      const overdue = this.#controller;
      this.#controller = createSharedController();
      this.#silentMs = 0;
      overdue.abort(this.#requests.timeoutError(RESPONSE_MS_MAX));
    }
    this.#silentMs += CHECK_MS;
    this.#clock.wakeAt(this.#clock.now() + CHECK_MS, () => this.#check());
  }
}
