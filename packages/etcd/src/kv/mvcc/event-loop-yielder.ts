/**
 * Makes calls yield to the event loop if it hasn't run for a few milliseconds. Calls served from
 * memory settle without an event loop turn, so a polling loop would otherwise starve the process's
 * timers, signals, and sockets, and lose its session.
 */
import type { Clock } from 'holdfast';

/** Under continuous calls, the event loop runs at least about once in two intervals. */
const INTERVAL_MS = 5;
/** Only one of this many calls reads the clock, because that takes a noticeable part of a short read. */
const CALLS_PER_CHECK = 8;

export interface EventLoopYielderOptions {
  readonly clock: Pick<Clock, 'now'>;
  /** Resolves after the event loop has run. */
  yieldToEventLoop(): Promise<void>;
}

export class EventLoopYielder {
  readonly #options: EventLoopYielderOptions;
  /** Set while calls must wait. Resolves at the next turn of the event loop. */
  #overdue: Promise<void> | undefined;
  #next: Promise<void> | undefined;
  #checkAtMs = Number.NEGATIVE_INFINITY;
  #calls = 0;

  constructor(options: EventLoopYielderOptions) {
    this.#options = options;
  }

  /** Returns a promise if the caller must wait for the event loop first. */
  overdueTurn(): Promise<void> | undefined {
    if (!this.#overdue && ++this.#calls % CALLS_PER_CHECK === 0) this.#check();
    return this.#overdue;
  }

  #check(): void {
    const now = this.#options.clock.now();
    if (now < this.#checkAtMs) return;
    this.#overdue = this.#next;
    // Most programs reach the next turn before the next check, and then no call has to wait.
    this.#next ??= this.#options.yieldToEventLoop().then(() => {
      this.#next = undefined;
      this.#overdue = undefined;
    });
    this.#checkAtMs = now + INTERVAL_MS;
  }
}
