/** Limits how long a call holds leases without a connection, so that an overloaded replica can't block healthy ones. */
import { setResponseTimeout } from '../../base/clock.ts';
import { deferred } from '../../base/deferred.ts';
import { realClock } from '../../base/node/system.ts';
import type { Transaction } from '../transaction.ts';
import type { Slot } from './share.ts';

interface DeadlineOptions {
  /** How long each attempt may wait for its connection. */
  readonly patienceMs: number;
  /** How much of that time is already used up for the first attempt. */
  readonly elapsedMs: number;
  /** The slot that the call reserved before it took its leases. It may have expired since. */
  readonly slot: Slot | undefined;
}

export class ConnectionDeadline {
  /** How long the first attempt may wait. */
  readonly waitMs: number;
  readonly #patienceMs: number;
  readonly #missed = deferred<void>();
  #isMissed = false;
  #slot: Slot | undefined;
  #transaction: Transaction | undefined;
  #cancelTimer: (() => void) | undefined;

  constructor({ patienceMs, elapsedMs, slot }: DeadlineOptions) {
    this.waitMs = patienceMs - elapsedMs;
    this.#patienceMs = patienceMs;
    this.#slot = slot;
  }

  get isMissed(): boolean {
    return this.#isMissed;
  }

  start(): this {
    this.#startTimer(this.waitMs);
    return this;
  }

  /** Settles like `step`, or resolves when the deadline is missed. */
  race(step: Promise<void>): Promise<void> {
    return Promise.race([step, this.#missed.promise]);
  }

  /** Returns the reserved slot, once. */
  takeSlot(): Slot | undefined {
    const slot = this.#slot;
    this.#slot = undefined;
    return slot;
  }

  /** Applies the deadline to a transaction that hasn't started yet. Each retry gets a new deadline. */
  watch(transaction: Transaction): void {
    this.#transaction = transaction;
    if (!this.#cancelTimer) this.#startTimer(this.#patienceMs);
    transaction.onConnected(() => this.#stopTimer());
    transaction.onEnd(() => this.#stopTimer());
  }

  end(): void {
    this.#stopTimer();
    this.takeSlot()?.release();
  }

  #startTimer(ms: number): void {
    const atMs = realClock.now() + Math.max(0, ms);
    this.#cancelTimer = setResponseTimeout(realClock, { atMs }, () => {
      this.#isMissed = true;
      this.#missed.resolve();
      this.#transaction?.decline('no-connection');
    });
  }

  #stopTimer(): void {
    this.#cancelTimer?.();
    this.#cancelTimer = undefined;
  }
}
