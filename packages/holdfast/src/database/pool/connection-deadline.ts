/** Limits how long a call holds leases without a connection, so that an overloaded replica can't block healthy ones. */
import { setResponseTimeout } from '../../base/clock.ts';
import { deferred } from '../../base/deferred.ts';
import { realClock } from '../../base/node/system.ts';
import type { Transaction } from '../transaction.ts';
import type { Slot } from './share.ts';

/** Tells a call to give up its leases and wait for the pool. Callers never see it. */
export const NO_CONNECTION: Error = new Error('the pool has no connection to give');

export class ConnectionDeadline {
  readonly #patienceMs: number;
  readonly #missed = deferred<never>();
  #isMissed = false;
  #slot: Slot | undefined;
  #transaction: Transaction | undefined;
  #cancelTimer: (() => void) | undefined;

  /** `slot` is the one that the call reserved before it took its leases. It may have expired since. */
  constructor(patienceMs: number, slot: Slot | undefined) {
    this.#patienceMs = patienceMs;
    this.#slot = slot;
  }

  /** Settles like `use`, or rejects with `NO_CONNECTION` at the deadline. `elapsedMs` of the patience are already used up. */
  async run<T>(elapsedMs: number, use: () => Promise<T>): Promise<T> {
    this.#startTimer(this.#patienceMs - elapsedMs);
    try {
      return await Promise.race([use(), this.#missed.promise]);
    } finally {
      this.#stopTimer();
      this.takeSlot()?.release();
    }
  }

  /** Returns the reserved slot, once. */
  takeSlot(): Slot | undefined {
    const slot = this.#slot;
    this.#slot = undefined;
    return slot;
  }

  /** Applies the deadline to a transaction that hasn't started yet. Each retry gets a new deadline. */
  watch(transaction: Transaction): void {
    if (this.#isMissed) {
      transaction.interrupt(NO_CONNECTION);
      return;
    }
    this.#transaction = transaction;
    if (!this.#cancelTimer) this.#startTimer(this.#patienceMs);
    transaction.onConnected(() => this.#stopTimer());
    transaction.onEnd(() => this.#stopTimer());
  }

  #startTimer(ms: number): void {
    const atMs = realClock.now() + Math.max(0, ms);
    this.#cancelTimer = setResponseTimeout(realClock, { atMs }, () => {
      this.#isMissed = true;
      this.#missed.reject(NO_CONNECTION);
      this.#transaction?.interrupt(NO_CONNECTION);
    });
  }

  #stopTimer(): void {
    this.#cancelTimer?.();
    this.#cancelTimer = undefined;
  }
}
