/**
 * Splits long computations into slices, so that they do not block the event loop. All computations of one `TimeSlicer`
 * together get about one millisecond of each turn. Clients are served round-robin, so a client with many computations
 * delays another client by only one turn at a time.
 *
 * Use it for long work on a request that has been read. The bytes that arrive at a server's connections are shared
 * out by `InputScheduler`.
 */
import type { Ending } from '../../../base/abort.ts';
import type { Clock } from '../../../base/clock.ts';
import { type QueueKey, RoundRobin } from '../../../base/collections/round-robin.ts';

const SLICE_MS = 1;
/** One chunk of a stream can hold thousands of requests. Yield to the event loop after this many. */
export const REQUESTS_PER_TURN = 64;

export class TimeSlicer {
  readonly #clock: Clock;
  readonly #waiting = new RoundRobin<() => void>();
  #isServing = false;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Runs all steps and returns the result. Returns undefined as soon as `isOver` returns true. */
  async run<T>(
    steps: Generator<unknown, T>,
    queueKey: QueueKey,
    isOver: () => boolean,
    call?: Ending,
  ): Promise<T | undefined> {
    for (;;) {
      await this.turn(queueKey, call);
      const untilMs = this.#clock.now() + SLICE_MS;
      do {
        if (isOver()) return undefined;
        const step = steps.next();
        if (step.done) return step.value;
      } while (this.#clock.now() < untilMs);
    }
  }

  /**
   * Resolves in a turn of the event loop that no other computation uses. Resolves early if `call` ends, so that the
   * queue does not keep the call in memory.
   */
  turn(queueKey: QueueKey, call?: Ending): Promise<void> {
    return new Promise((resolve) => {
      // The first waiter is served so soon that it need not listen for the end of its call.
      const isFirst = !this.#isServing;
      const entry = this.#waiting.add(queueKey, () => {
        removeListener?.();
        resolve();
      });
      const removeListener = isFirst
        ? undefined
        : call?.onEnd(() => {
            this.#waiting.drop(entry);
            resolve();
          });
      if (isFirst) this.#serve();
    });
  }

  #serve(): void {
    this.#isServing = true;
    setImmediate(() => {
      this.#waiting.next()?.();
      if (this.#waiting.isEmpty) this.#isServing = false;
      else this.#serve();
    });
  }
}
