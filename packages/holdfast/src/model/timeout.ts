/** Implements the `holdTimeout` and `timeout` options, which give up on a callback that hangs. */
import type { Clock } from '../base/clock.ts';
import { type Duration, parseDurationStrict } from './duration.ts';
import { HoldfastError, invalidArgument } from './errors.ts';

export interface HoldTimeoutOption {
  /**
   * How long the callback may run. After that, its signal aborts, the lock is released, and the call throws `deadline-exceeded`
   * with an unknown outcome, even though the callback may keep running. By default, the call waits and keeps the lock.
   */
  readonly holdTimeout?: Duration | undefined;
}

/** The name of the option, for error messages. */
type Option = 'holdTimeout' | 'timeout';

export class Timeout {
  readonly #clock: Clock;
  readonly #ms: number;
  readonly #option: Option;
  readonly #controller = new AbortController();
  #cancel: (() => void) | undefined;

  private constructor(clock: Clock, ms: number, option: Option) {
    this.#clock = clock;
    this.#ms = ms;
    this.#option = option;
  }

  /**
   * Returns `undefined` if the option isn't set. Throws `invalid-argument` if it isn't a positive
   * duration.
   */
  static of(clock: Clock, duration: Duration | undefined, option: Option): Timeout | undefined {
    if (duration === undefined) return undefined;
    const ms = parseDurationStrict(duration, option);
    if (ms === 0) throw invalidArgument(`${option}: expected a duration greater than 0`);
    return new Timeout(clock, ms, option);
  }

  /** Aborts when the time is up. Its reason is the error to throw to the caller. */
  get signal(): AbortSignal {
    return this.#controller.signal;
  }

  /** Only the first call counts, so a callback that's retried shares one timeout. */
  start(name: string): void {
    this.#cancel ??= this.#clock.wakeAt(this.#clock.now() + this.#ms, () => {
      const text = `The callback for "${name}" didn't finish within its ${this.#option} of ${this.#ms} ms.`;
      this.#controller.abort(new HoldfastError('deadline-exceeded', text, { outcome: 'unknown' }));
    });
  }

  cancel(): void {
    this.#cancel?.();
  }
}
