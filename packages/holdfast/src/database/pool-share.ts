/**
 * Keeps the guard's transactions from taking the last connection of the pool. Work may query the pool, by mistake or in
 * a nested call. If all connections belonged to such work, it would wait for ever, and keep its locks.
 */

import { ConcurrencyLimit } from '../model/concurrency-limit.ts';
import { HoldfastError } from '../model/errors.ts';
import {
  checkWhileWaiting,
  findStuck,
  findWaiting,
  type Key,
  type RunningWork,
} from '../model/nesting.ts';
import { type Transaction, WAIT_MS } from './transaction.ts';
import { type Place, takePlace } from './turns.ts';

/** Several guards may use one pool. */
const shares = new WeakMap<object, PoolShare>();
let count = 0;

export class PoolShare {
  /** For the deadlock detection, running work holds this key while it has a connection. */
  readonly key: Key = `connection ${++count}`;
  readonly #size: number;
  /** All connections but the last one. */
  readonly #places: ConcurrencyLimit;
  /** The last connection. It is kept for the calls without which the open transactions cannot end. */
  readonly #last: ConcurrencyLimit;
  /** The calls that wait for the last connection, with the open transactions that wait for them. */
  readonly #nested = new Map<Transaction, readonly RunningWork[]>();
  readonly #entered = new Set<Transaction>();

  private constructor(size: number) {
    this.#size = size;
    this.#places = new ConcurrencyLimit(Math.max(1, size - 1));
    this.#last = new ConcurrencyLimit(size - this.#places.max);
  }

  static of(pool: object, size: number): PoolShare {
    const known = shares.get(pool);
    const share = known && known.#size === size ? known : new PoolShare(size);
    shares.set(pool, share);
    return share;
  }

  /**
   * Takes a place until the transaction ends. Returns a promise only if it has to wait. If no place becomes free, the
   * transaction is stopped with `deadline-exceeded` or `deadlock`.
   */
  enter(transaction: Transaction): Promise<void> | undefined {
    const place = takePlace(this.#places);
    this.#entered.add(transaction);
    transaction.onEnd(() => {
      this.#entered.delete(transaction);
      place.leave();
    });
    return place.ready ? this.#waitOrStop(transaction, place) : undefined;
  }

  async #waitOrStop(transaction: Transaction, place: Place): Promise<void> {
    const { clock, waitMs = WAIT_MS } = transaction.plan;
    const cancelTimer = clock.wakeAt(clock.now() + waitMs, () => transaction.stop(timeoutError()));
    try {
      await this.#wait(transaction, place);
    } catch (error) {
      transaction.stop(error);
    } finally {
      cancelTimer();
    }
  }

  /**
   * Waits for an ordinary place, and also for the last one once open transactions depend on this one. A stopped
   * transaction leaves its places, which ends this wait.
   */
  async #wait(transaction: Transaction, place: Place): Promise<void> {
    const { clock } = transaction.plan;
    const needsLast = () => this.#needsLast(transaction);
    await checkWhileWaiting(clock, place.ready!, needsLast, { isUrgent: false });
    if (!place.isWaiting()) return;
    const last = takePlace(this.#last);
    transaction.onEnd(last.leave);
    try {
      if (last.ready) {
        const either = Promise.race([place.ready, last.ready]);
        await checkWhileWaiting(clock, either, () => this.#checkForDeadlock(transaction));
      }
    } finally {
      this.#nested.delete(transaction);
    }
    // The transaction needs only one of its two places.
    if (place.isWaiting()) place.leave();
    else last.leave();
  }

  /** If all open transactions wait for locks, their holders may in turn be waiting for a lease of this process. */
  #needsLast({ plan }: Transaction): boolean {
    if (findStuck(this.key).length > 0) return true;
    if (plan.grants.length === 0) return false;
    const waiting = new Set(findWaiting(this.key));
    // A tracer can hide a call from the async stack, but a joined call has named its transaction.
    for (const { joined, running } of this.#entered) if (joined?.isWaiting) waiting.add(running);
    return waiting.size >= this.#places.max;
  }

  /** Throws if every connection belongs to work that awaits a nested call. `false` tells the wait to go on. */
  #checkForDeadlock(transaction: Transaction): false {
    const own = findStuck(this.key);
    this.#nested.set(transaction, own);
    const stuck = new Set([...this.#nested.values()].flat().filter((work) => work.has(this.key)));
    if (own.length === 0 || stuck.size < this.#size) return false;
    const cycle = transaction.names;
    const subject = cycle.length > 0 ? `"${cycle.join('", "')}"` : 'this call';
    const text = `${subject} would never get a connection: all ${this.#size} of the pool belong to transactions that wait for nested calls. Join the enclosing transaction with { tx }, or enlarge the pool`;
    throw new HoldfastError('deadlock', text, { cycle });
  }
}

function timeoutError(): HoldfastError {
  const text =
    'the transaction did not begin in time: other transactions use the connections of the pool';
  return new HoldfastError('deadline-exceeded', text);
}
