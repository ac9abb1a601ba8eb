/**
 * Busy polling: keeps the event loop awake for a moment after a request.
 *
 * An idle event loop sleeps in the kernel, and waking it up takes longer than answering a read. A
 * client that sends its next request as soon as it has an answer would pay for this every time. So
 * while requests follow each other closely, the loop polls instead of sleeping. An idle server
 * still sleeps.
 */
import type { Clock } from '../../../base/clock.ts';

export class BusyPoll {
  readonly #clock: Clock;
  readonly #durationMs: number;
  #lastActivityMs = Number.NEGATIVE_INFINITY;
  #isPolling = false;

  readonly #poll = (): void => {
    this.#isPolling = this.#clock.now() - this.#lastActivityMs <= this.#durationMs;
    if (this.#isPolling) setImmediate(this.#poll);
  };

  /** `durationMs`: how long to poll after the last activity. 0 turns busy polling off. */
  constructor(clock: Clock, durationMs: number) {
    this.#clock = clock;
    this.#durationMs = durationMs;
  }

  /** Call this after each read or write. Polling starts when two activities are at most `durationMs` apart. */
  onActivity(): void {
    if (this.#durationMs === 0) return;
    const now = this.#clock.now();
    const follows = now - this.#lastActivityMs <= this.#durationMs;
    this.#lastActivityMs = now;
    if (this.#isPolling || !follows) return;
    this.#isPolling = true;
    setImmediate(this.#poll);
  }
}
