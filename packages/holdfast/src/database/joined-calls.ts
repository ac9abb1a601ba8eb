/** The calls of `withLock` that have joined one transaction. It keeps their locks until it ends. */
import { abortable } from '../base/abort.ts';
import type { Clock } from '../base/clock.ts';
import type { Grant } from '../client/grant.ts';
import type { RunOptions } from '../client/recipes/lockable.ts';
import { type Duration, parseDuration } from '../model/duration.ts';
import { errorMessage, HoldfastError, invalidArgument, withOutcome } from '../model/errors.ts';
import { TimeLimit } from '../model/time-limit.ts';
import { Turns } from './turns.ts';

export interface WorkContext {
  /** Aborts when the transaction can no longer commit: the lock or the connection was lost, or a limit has ended. */
  readonly signal: AbortSignal;
}

interface OuterTransaction {
  /** The names with which the transaction has begun, with their namespace. */
  readonly names: readonly string[];
  beforeCommit?: (() => Promise<void>) | undefined;
  ensureUsable(): void;
  stop(error: unknown): void;
  stopWith(signal: AbortSignal | undefined): (() => void) | undefined;
}

interface Parts {
  readonly clock: Clock;
  readonly namespace: string;
  /** Takes a lock until the transaction ends. */
  hold(name: string, waitMs: number, ttl: Duration | undefined): Promise<void>;
  /** Returns one of these names that the transaction no longer holds. */
  findReleased(names: readonly string[]): Promise<string | null | undefined>;
}

export type JoinOptions = Pick<RunOptions, 'wait' | 'signal' | 'timeLimit' | 'ttl'>;

/** A database cannot see a cycle in which a lease takes part, so the wait of a second lock must end. */
const WAIT_MS = 10_000;
/** Each name takes places in the server's table of locks, which all connections share. */
const NAMES_MAX = 100;
const LOSSES: readonly string[] = ['deadline-exceeded', 'unavailable', 'cancelled', 'closed'];

/** A lost transaction was rolled back, but its work may have had other effects, such as those of a nested call. */
export function afterWorkHasBegun(error: unknown): unknown {
  return HoldfastError.is(error) && LOSSES.includes(error.code)
    ? withOutcome(error, 'unknown')
    : error;
}

/** Returns the transaction that the option `within` names, unless it names a grant. Errors: `invalid-argument`. */
export function findOuter<T>(
  within: unknown,
  database: { find(tx: unknown): T | undefined },
): T | undefined {
  const outer = database.find(within);
  if (outer || within === undefined || typeof (within as Grant)?.ensureHeld === 'function')
    return outer;
  throw invalidArgument(
    'within: expected a grant, or the tx that this guard has passed to enclosing work (not a nested transaction of it). In a transaction of your own, take the lock first, and call fence(grant, { within: tx })',
  );
}

export class JoinedCalls {
  readonly #outer: OuterTransaction;
  readonly #parts: Parts;
  /** The names that calls have added to those of the transaction. */
  readonly #names = new Set<string>();
  /** The database cannot keep two calls in one transaction apart. */
  readonly #turns: Turns;
  #running = 0;

  constructor(outer: OuterTransaction, parts: Parts) {
    this.#outer = outer;
    this.#parts = parts;
    this.#turns = new Turns(parts.clock);
    outer.beforeCommit = () => this.#ensureComplete();
  }

  /** If a lock is not free in time, the transaction can still commit. If the work fails, it cannot. */
  async run<T>(
    names: string | readonly string[],
    work: () => Promise<T>,
    options: JoinOptions,
  ): Promise<T> {
    const { wait, signal, timeLimit } = options;
    const waitMs = wait === undefined ? undefined : parseDuration(wait, 'wait');
    const limit = TimeLimit.of(this.#parts.clock, timeLimit);
    const sorted = [...new Set([names].flat())].sort();
    const holdAndWork = async ([name, ...rest]: readonly string[]): Promise<T> => {
      if (name === undefined) {
        this.#outer.ensureUsable();
        limit?.start(sorted.join('", "'));
        return await this.orStop(abortable(work(), limit?.signal));
      }
      const timeoutError = () =>
        new HoldfastError('not-acquired', `"${name}" was not free in time`);
      return await this.#turns.run({ key: name, name, waitMs, signal, timeoutError }, async () => {
        await this.#hold(name, waitMs ?? WAIT_MS, options);
        return await holdAndWork(rest);
      });
    };
    const unlink = this.#outer.stopWith(signal);
    this.#running++;
    try {
      return await holdAndWork(sorted);
    } finally {
      this.#running--;
      unlink?.();
      limit?.cancel();
    }
  }

  async #hold(name: string, waitMs: number, { ttl }: JoinOptions): Promise<void> {
    const { namespace, hold } = this.#parts;
    const outer = this.#outer;
    outer.ensureUsable();
    if (outer.names.includes(namespace + name)) return;
    if (this.#names.has(name)) return await this.orStop(this.#ensureHeld([name]));
    if (this.#names.size >= NAMES_MAX) {
      const text = `a transaction can join at most ${NAMES_MAX} locks: take one lock for all rows, or use several transactions`;
      throw new HoldfastError('resource-exhausted', text);
    }
    this.#names.add(name);
    try {
      await hold(name, waitMs, ttl);
    } catch (error) {
      this.#names.delete(name);
      throw error;
    }
  }

  /** The transaction must not commit half of a call, nor work whose lock was released. Errors: `invalid-argument`. */
  async #ensureComplete(): Promise<void> {
    if (this.#running > 0) {
      throw invalidArgument(
        'a call that has joined the transaction still runs: await it before the work returns',
      );
    }
    await this.#ensureHeld([...this.#names]);
  }

  /** A rollback to an earlier savepoint releases a name. It is never taken again, so one that is held now was held all the time. */
  async #ensureHeld(joined: readonly string[]): Promise<void> {
    const released = await this.#parts.findReleased(joined);
    if (!released) return;
    throw invalidArgument(
      `a rollback to a savepoint from before its call has released "${released}": join a lock outside of nested transactions that may fail`,
    );
  }

  /** If the step fails, the transaction cannot commit, even if the enclosing work catches the error. */
  async orStop<T>(step: Promise<T>): Promise<T> {
    try {
      return await step;
    } catch (cause) {
      const text = `the transaction cannot commit, because a call that had joined it has failed: ${errorMessage(cause)}`;
      this.#outer.stop(new HoldfastError('invalid-argument', text, { cause }));
      throw cause;
    }
  }
}
