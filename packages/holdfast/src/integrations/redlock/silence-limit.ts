/**
 * One time limit for all requests: they fail together when none has been answered for a while. So a request that only
 * waits behind many others does not fail, and no request needs a timer or a signal of its own.
 */
import { lastingController, onAbort } from '../../base/abort.ts';
import type { Clock } from '../../base/clock.ts';
import { RESPONSE_MS_MAX, type Requests } from '../../client/session/requests.ts';

/** The silence is counted in checks, so that a blocked event loop counts as one, and is not blamed on Redis. */
const CHECK_MS = 250;

export class SilenceLimit {
  readonly #clock: Clock;
  readonly #requests: Requests;
  #controller = lastingController();
  #open = 0;
  #silentMs = 0;
  #hasTimer = false;

  constructor(clock: Clock, requests: Requests, closed: AbortSignal) {
    this.#clock = clock;
    this.#requests = requests;
    onAbort(closed, () => this.#controller.abort(closed.reason));
  }

  /** The request must end when its signal aborts. Errors: `unavailable`, `closed`. */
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
      this.#controller = lastingController();
      this.#silentMs = 0;
      overdue.abort(this.#requests.timeoutError(RESPONSE_MS_MAX));
    }
    this.#silentMs += CHECK_MS;
    this.#clock.wakeAt(this.#clock.now() + CHECK_MS, () => this.#check());
  }
}
