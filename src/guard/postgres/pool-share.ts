/**
 * Keeps the guard's transactions from taking the last connection of the pool. Work may query the pool, by mistake or in
 * a nested call. If all connections belonged to such work, it would wait for ever, and keep its locks.
 */
import { abortable } from '../../base/abort.ts';
import type { Clock } from '../../base/clock.ts';
import { ConcurrencyLimit } from '../../model/concurrency-limit.ts';
import { HoldfastError } from '../../model/errors.ts';
import { checkWhileWaiting, countStuck, type Key } from '../../model/nesting.ts';
import type { GuardedTransaction } from './guarded-transaction.ts';
import { takePlace, waitForTurn } from './turns.ts';

interface Request {
  /** The lock, for messages. */
  readonly name: string;
  readonly waitMs: number;
}

/** Several guards may use one pool. */
const shares = new WeakMap<object, PoolShare>();
let count = 0;

export class PoolShare {
  readonly #key: Key = `connection ${++count}`;
  readonly #size: number;
  readonly #places: ConcurrencyLimit;

  private constructor(size: number) {
    this.#size = size;
    this.#places = new ConcurrencyLimit(Math.max(1, size - 1));
  }

  static of(pool: object, size: number): PoolShare {
    const known = shares.get(pool);
    const share = known && known.#size === size ? known : new PoolShare(size);
    shares.set(pool, share);
    return share;
  }

  /** Runs a transaction when it may take a connection. Errors: `deadline-exceeded`, `deadlock`. */
  async run<T>(
    clock: Clock,
    { transaction, ...request }: Request & { readonly transaction: GuardedTransaction },
    work: () => Promise<T>,
  ): Promise<T> {
    const { turn, leave } = takePlace(this.#places);
    turn?.catch(() => {});
    transaction.onEnd(leave);
    if (turn) {
      const patience = { waitMs: request.waitMs, signal: transaction.signal, timeoutError };
      try {
        await waitForTurn(clock, patience, (limit) =>
          checkWhileWaiting(clock, abortable(turn, limit), () => this.#mayTakeLast(request), {
            isUrgent: false,
          }),
        );
      } catch (error) {
        transaction.stop(error);
      }
    }
    return await transaction.run(this.#key, work);
  }

  /** The last connection is for the calls that open transactions wait for. Errors: `deadlock`. */
  #mayTakeLast({ name }: Request): boolean {
    const stuck = countStuck(this.#key);
    if (stuck < this.#size) return stuck > 0;
    const text = `"${name}" would never get a connection: all ${this.#size} of the pool belong to transactions that wait for this call. Join the enclosing transaction with { within: tx }, or enlarge the pool`;
    throw new HoldfastError('deadlock', text, { cycle: [name] });
  }
}

function timeoutError(): HoldfastError {
  const text =
    'the transaction did not begin in time: other transactions use the connections of the pool';
  return new HoldfastError('deadline-exceeded', text);
}
