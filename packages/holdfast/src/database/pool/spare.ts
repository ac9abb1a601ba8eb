/** Finds out whether the pool has a connection to give by asking it for one. Many clients don't reveal their pool's state. */
import { setResponseTimeout } from '../../base/clock.ts';
import { realClock } from '../../base/node/system.ts';
import type { Watcher } from '../../client/nesting.ts';

/** The part of a guard that `PoolShare` needs. */
export interface PoolUser extends Watcher {
  /** Takes a connection and returns it right away. Resolves to false if that fails or takes a minute. */
  probePool(): Promise<boolean>;
}

/** How long a call may hold a lock while it waits for a connection. */
export const PATIENCE_MS = 1_000;
const PATIENCE_MS_MAX = 5_000;
const CONFIRMED_FOR_MS = 1_000;

/** A pool that's slow but moving needs more patience, or calls would give up every time. */
export function choosePatienceMs(lastConnectMs: number): number {
  return Math.min(Math.max(PATIENCE_MS, 2 * lastConnectMs), PATIENCE_MS_MAX);
}

export class SpareCheck {
  readonly #pool: { readonly waitingCount?: number };
  readonly #countTransactions: () => number;
  #probing: Promise<boolean> | undefined;
  /** The most transactions that were recently open while the pool had another connection to give. */
  #confirmed = { transactions: 0, untilMs: 0 };

  constructor(pool: object, countTransactions: () => number) {
    this.#pool = pool;
    this.#countTransactions = countTransactions;
  }

  /** Whether a recent probe already showed that the open transactions leave a connection free. */
  get isConfirmed(): boolean {
    const { transactions, untilMs } = this.#confirmed;
    return realClock.now() < untilMs && this.#countTransactions() <= transactions;
  }

  /** Only `pg` tells us this. It doesn't count a request for which it's already opening a connection. */
  get isNobodyWaiting(): boolean {
    return this.#pool.waitingCount === 0;
  }

  /** Resolves to false if the pool doesn't provide a connection in time, unless it's known to be opening one. */
  check(user: PoolUser, ms: number): Promise<boolean> {
    return new Promise((resolve) => {
      const atMs = realClock.now() + ms;
      const timeOut = () => resolve(this.isNobodyWaiting);
      const cancelTimeout = setResponseTimeout(realClock, { atMs }, timeOut);
      void this.probe(user).then(resolve).finally(cancelTimeout);
    });
  }

  /** Concurrent callers share one probe. */
  probe(user: PoolUser): Promise<boolean> {
    this.#probing ??= user.probePool().then((hasConnection) => {
      this.#probing = undefined;
      if (hasConnection && !this.isConfirmed) {
        const untilMs = realClock.now() + CONFIRMED_FOR_MS;
        this.#confirmed = { transactions: this.#countTransactions(), untilMs };
      }
      return hasConnection;
    });
    return this.#probing;
  }
}
