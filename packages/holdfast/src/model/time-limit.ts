/** The option `timeLimit`, which ends work that hangs. */
import type { Clock } from '../base/clock.ts';
import { type Duration, parseDurationStrict } from './duration.ts';
import { HoldfastError, invalidArgument } from './errors.ts';

export interface TimeLimitOption {
  /**
   * How long the work may run. Then its signal aborts, the lock is released, and the call fails with `deadline-exceeded`
   * and an unknown outcome, although the work may go on. Default: the call waits for the work, and keeps the lock.
   */
  readonly timeLimit?: Duration | undefined;
}

export class TimeLimit {
  readonly #clock: Clock;
  readonly #ms: number;
  readonly #controller = new AbortController();
  #cancel: (() => void) | undefined;

  private constructor(clock: Clock, ms: number) {
    this.#clock = clock;
    this.#ms = ms;
  }

  /** Errors: `invalid-argument`. */
  static of(clock: Clock, timeLimit: Duration | undefined): TimeLimit | undefined {
    if (timeLimit === undefined) return undefined;
    const ms = parseDurationStrict(timeLimit, 'timeLimit');
    if (ms === 0) throw invalidArgument('timeLimit: expected more than 0');
    return new TimeLimit(clock, ms);
  }

  /** Aborts at the limit, with the error for the caller. */
  get signal(): AbortSignal {
    return this.#controller.signal;
  }

  /** Only the first call counts, so work that is repeated shares one limit. */
  start(name: string): void {
    this.#cancel ??= this.#clock.wakeAt(this.#clock.now() + this.#ms, () => {
      const text = `"${name}": the work has not ended within its timeLimit of ${this.#ms} ms`;
      this.#controller.abort(new HoldfastError('deadline-exceeded', text, { outcome: 'unknown' }));
    });
  }

  cancel(): void {
    this.#cancel?.();
  }
}
