/**
 * Makes a burst of calls wait in this process, so that only a few of their statements are in the
 * driver's queue or at the database. Those statements then get a response in time, and so do lease
 * renewals and polls, which don't wait here.
 */
import { linkAbort } from '../../base/abort.ts';
import { type Clock, setResponseTimeout } from '../../base/clock.ts';
import { ConcurrencyLimit, cancelledBy } from '../../model/concurrency-limit.ts';
import { abortError, HoldfastError } from '../../model/errors.ts';

interface Wait {
  /** Calls in one lane are served in FIFO order, and the lanes take turns. */
  readonly lane?: string | undefined;
  readonly untilMs: number;
  /**
   * Postpones `untilMs` for as long as the calls ahead keep succeeding. In an outage none of them
   * do, so all the waiting calls time out together.
   */
  readonly isPatient: boolean;
  readonly signal?: AbortSignal | undefined;
}

export class CallQueue {
  readonly #clock: Clock;
  readonly #closed: AbortSignal;
  readonly #slots: ConcurrencyLimit;
  #succeededAtMs = -Infinity;

  constructor(clock: Clock, slots: number, closed: AbortSignal) {
    this.#clock = clock;
    this.#closed = closed;
    this.#slots = new ConcurrencyLimit(slots);
  }

  /**
   * Takes a slot, which you must free with `leave`. If none is free, this returns a promise that
   * resolves to the call's new deadline once it has one. The promise rejects if the deadline passes,
   * the signal aborts, or the guard closes.
   */
  enter(wait: Wait): Promise<number> | undefined {
    if (this.#slots.isFull) return this.#wait(wait);
    void this.#slots.enter();
    return undefined;
  }

  leave(hasSucceeded: boolean): void {
    if (hasSucceeded) this.#succeededAtMs = this.#clock.now();
    this.#slots.leave();
  }

  async #wait({ lane, untilMs, isPatient, signal: given }: Wait): Promise<number> {
    const enteredAtMs = this.#clock.now();
    const findDeadline = () =>
      untilMs + (isPatient ? Math.max(0, this.#succeededAtMs - enteredAtMs) : 0);
    const { controller, signal, unlink } = linkAbort(given, this.#closed);
    const expire = () =>
      controller.abort(toTimeoutError(!isPatient && this.#succeededAtMs > enteredAtMs));
    const cancelTimer = this.#watchDeadline(findDeadline, expire);
    try {
      await this.#slots.enter(cancelledBy(signal), lane);
      // Recheck the deadline, because it may have passed without its timer firing yet.
      if (this.#clock.now() >= findDeadline()) expire();
      if (!signal.aborted) return findDeadline();
      this.#slots.leave();
      throw abortError(signal, 'rejected');
    } finally {
      cancelTimer();
      unlink();
    }
  }

  /** Calls `expire` at a deadline that may move. Returns a function that cancels this. */
  #watchDeadline(findDeadline: () => number, expire: () => void): () => void {
    let cancel = (): void => {};
    const watch = (atMs: number): void => {
      const check = () => (findDeadline() > atMs ? watch(findDeadline()) : expire());
      if (atMs < Infinity) cancel = setResponseTimeout(this.#clock, { atMs }, check);
    };
    watch(findDeadline());
    return () => cancel();
  }
}

function toTimeoutError(isMoving: boolean): HoldfastError {
  const [code, why] = isMoving
    ? (['deadline-exceeded', 'Make fewer calls at once, or raise `waitTimeout`.'] as const)
    : (['unavailable', "The database isn't completing any of them."] as const);
  return new HoldfastError(code, `Timed out waiting behind other calls to the database. ${why}`);
}
