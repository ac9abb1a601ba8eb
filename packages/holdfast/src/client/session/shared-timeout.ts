/**
 * Applies the same timeout to many calls. Calls that start in the same turn of the event loop share
 * one timer, because a separate timer would cost as much as the rest of a short call.
 */
import type { Clock } from '../../base/clock.ts';

/** The calls that started in one turn of the event loop. */
interface Turn {
  /** How many of the calls haven't settled yet. */
  waiting: number;
  readonly giveUp: (() => void)[];
  readonly cancel: () => void;
}

export class SharedTimeout {
  readonly #clock: Clock;
  readonly #ms: number;
  #turn: Turn | undefined;

  constructor(clock: Clock, ms: number) {
    this.#clock = clock;
    this.#ms = ms;
  }

  /**
   * Settles like `promise`, or resolves to `undefined` after the timeout. The operation itself
   * isn't cancelled.
   */
  limit<T>(promise: Promise<T>): Promise<T | undefined> {
    this.#turn ??= this.#begin();
    const turn = this.#turn;
    turn.waiting++;
    return new Promise((resolve, reject) => {
      turn.giveUp.push(() => resolve(undefined));
      const settle = (): void => {
        if (--turn.waiting === 0) turn.cancel();
      };
      promise.then(
        (value) => {
          settle();
          resolve(value);
        },
        (error: unknown) => {
          settle();
          reject(error);
        },
      );
    });
  }

  #begin(): Turn {
    // Close the turn to new calls before any of its calls can settle. Otherwise, a new call could
    // join after the shared timer was cancelled.
    void Promise.resolve().then(() => {
      this.#turn = undefined;
    });
    const giveUp: (() => void)[] = [];
    const end = (): void => {
      for (const resolve of giveUp) resolve();
    };
    return { waiting: 0, giveUp, cancel: this.#clock.wakeAt(this.#clock.now() + this.#ms, end) };
  }
}
