/**
 * Keeps the guard's transactions from taking the last connection of the pool. Work may query the pool, by mistake or in
 * a nested call. If all connections belonged to such work, it would wait for ever, and keep its locks.
 */
import { abortable } from '../base/abort.ts';
import type { Clock } from '../base/clock.ts';
import { ConcurrencyLimit } from '../model/concurrency-limit.ts';
import { HoldfastError } from '../model/errors.ts';
import {
  checkWhileWaiting,
  findStuck,
  findWaiting,
  type Key,
  type RunningWork,
} from '../model/nesting.ts';
import { takePlace, waitForTurn } from './turns.ts';

/** A transaction that has no connection yet. */
export interface PooledTransaction {
  /** The names of its locks, for messages. */
  readonly names: readonly string[];
  readonly signal: AbortSignal;
  /** Calls `listener` when the transaction has given up its connection. */
  onEnd(listener: () => void): void;
  /** Makes `run` fail with this error. */
  stop(error: unknown): void;
  /** While the work runs, it holds `key`, its connection. */
  run<T>(key: Key, work: () => Promise<T>): Promise<T>;
}

interface Request {
  readonly clock: Clock;
  readonly transaction: PooledTransaction;
  readonly waitMs: number;
  /** Other processes may be waiting for this call. */
  readonly hasLease: boolean;
}

type Place = ReturnType<typeof takePlace>;

/** Several guards may use one pool. */
const shares = new WeakMap<object, PoolShare>();
let count = 0;

export class PoolShare {
  readonly #key: Key = `connection ${++count}`;
  readonly #size: number;
  readonly #places: ConcurrencyLimit;
  /** For the calls without which the open transactions cannot end. */
  readonly #last: ConcurrencyLimit;
  /** The calls that wait for the last connection, with the open transactions that wait for them. */
  readonly #nested = new Map<Request, readonly RunningWork[]>();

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

  /** Runs a transaction when it may take a connection. Errors: `deadline-exceeded`, `deadlock`. */
  async run<T>(request: Request, work: () => Promise<T>): Promise<T> {
    const { clock, transaction, waitMs } = request;
    const place = takePlace(this.#places);
    transaction.onEnd(place.leave);
    if (place.turn) {
      try {
        const patience = { waitMs, signal: transaction.signal, timeoutError };
        await waitForTurn(clock, patience, (limit) => this.#wait(request, place, limit));
      } catch (error) {
        transaction.stop(error);
      }
    }
    return await transaction.run(this.#key, work);
  }

  async #wait(request: Request, place: Place, limit: AbortSignal | undefined): Promise<void> {
    const { clock, transaction } = request;
    const needsLast = () => this.#needsLast(request);
    await checkWhileWaiting(clock, abortable(place.turn!, limit), needsLast, { isUrgent: false });
    if (!place.isWaiting()) return;
    const last = takePlace(this.#last);
    transaction.onEnd(last.leave);
    try {
      const turn = last.turn && abortable(Promise.race([place.turn, last.turn]), limit);
      if (turn) await checkWhileWaiting(clock, turn, () => this.#checkForDeadlock(request));
    } finally {
      this.#nested.delete(request);
    }
    (place.isWaiting() ? place : last).leave();
  }

  /** If all open transactions wait for locks, their holders may in turn be waiting for a lease of this process. */
  #needsLast({ hasLease }: Request): boolean {
    if (findStuck(this.#key).length > 0) return true;
    return hasLease && new Set(findWaiting(this.#key)).size >= this.#places.max;
  }

  #checkForDeadlock(request: Request): false {
    const own = findStuck(this.#key);
    this.#nested.set(request, own);
    const stuck = new Set([...this.#nested.values()].flat().filter((work) => work.has(this.#key)));
    if (own.length === 0 || stuck.size < this.#size) return false;
    const cycle = request.transaction.names;
    const subject = cycle.length > 0 ? `"${cycle.join('", "')}"` : 'this call';
    const text = `${subject} would never get a connection: all ${this.#size} of the pool belong to transactions that wait for nested calls. Join the enclosing transaction with { within: tx }, or enlarge the pool`;
    throw new HoldfastError('deadlock', text, { cycle });
  }
}

function timeoutError(): HoldfastError {
  const text =
    'the transaction did not begin in time: other transactions use the connections of the pool';
  return new HoldfastError('deadline-exceeded', text);
}
