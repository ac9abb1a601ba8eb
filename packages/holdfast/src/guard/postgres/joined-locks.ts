/** The calls of `withLock` that have joined one transaction. It keeps their locks until it ends. */
import { abortable } from '../../base/abort.ts';
import type { Grant } from '../../client/grant.ts';
import type { Lockable, RunOptions } from '../../client/recipes/lockable.ts';
import { parseDuration } from '../../model/duration.ts';
import { errorMessage, HoldfastError, invalidArgument } from '../../model/errors.ts';
import { TimeLimit } from '../../model/time-limit.ts';
import { Turns } from '../database/turns.ts';
import type { GrantVerifier } from '../grants/grant-verifier.ts';
import { commitError, findServerError } from './errors.ts';
import type { FencedDatabase } from './fenced-database.ts';
import type { GuardedTransaction } from './guarded-transaction.ts';
import { literal } from './literal.ts';
import { restOfWait } from './transaction-locks.ts';

interface Parts {
  readonly database: FencedDatabase;
  readonly verifier: GrantVerifier;
  readonly namespace: string;
  lock(name: string): Lockable<Grant>;
  /** Returns false if the name needs a lease. */
  holdInTransaction(name: string, waitMs: number): Promise<boolean>;
}

type JoinOptions = Pick<RunOptions, 'wait' | 'signal' | 'timeLimit' | 'ttl'>;

/** PostgreSQL cannot see a cycle in which a lease takes part, so the wait of a second lock must end. */
const WAIT_MS = 10_000;
/** Each name takes places in the server's table of locks, which all connections share. */
const NAMES_MAX = 100;

export class JoinedLocks {
  readonly #outer: GuardedTransaction;
  readonly #parts: Parts;
  /** The names that calls have added to those of the transaction. */
  readonly #names = new Set<string>();
  /** The database cannot keep two calls in one transaction apart. */
  readonly #turns: Turns;
  #running = 0;

  constructor(outer: GuardedTransaction, parts: Parts) {
    this.#outer = outer;
    this.#parts = parts;
    this.#turns = new Turns(parts.database.clock);
    outer.beforeCommit = () => this.#ensureComplete();
  }

  /** If a lock is not free in time, the transaction can still commit. If the work fails, it cannot. */
  async run<T>(
    names: string | readonly string[],
    work: (open: GuardedTransaction) => Promise<T>,
    options: JoinOptions,
  ): Promise<T> {
    const { wait, signal, timeLimit } = options;
    const waitMs = wait === undefined ? undefined : parseDuration(wait, 'wait');
    const limit = TimeLimit.of(this.#parts.database.clock, timeLimit);
    const sorted = [...new Set([names].flat())].sort();
    const holdAndWork = async ([name, ...rest]: readonly string[]): Promise<T> => {
      if (name === undefined) {
        this.#outer.ensureUsable();
        limit?.start(sorted.join('", "'));
        return await this.#orStop(abortable(work(this.#outer), limit?.signal));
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
    const { database, namespace, holdInTransaction } = this.#parts;
    const outer = this.#outer;
    outer.ensureUsable();
    if (outer.names.includes(namespace + name)) return;
    if (this.#names.has(name)) return await this.#orStop(this.#ensureHeld([name]));
    if (this.#names.size >= NAMES_MAX) {
      const text = `a transaction can join at most ${NAMES_MAX} locks: take one lock for all rows, or use several transactions`;
      throw new HoldfastError('resource-exhausted', text);
    }
    const untilMs = database.clock.now() + waitMs;
    this.#names.add(name);
    try {
      const isHeld = await this.#orStop(holdInTransaction(name, waitMs));
      if (!isHeld)
        await this.#holdLease(name, { wait: restOfWait(untilMs - database.clock.now()), ttl });
    } catch (error) {
      this.#names.delete(name);
      throw error;
    }
    // Without a later savepoint, an error of the work would release the name.
    await outer.query('savepoint holdfast_joined');
  }

  async #holdLease(name: string, options: JoinOptions): Promise<void> {
    const { database, verifier, lock } = this.#parts;
    const outer = this.#outer;
    const grant = await lock(name).acquire({ ...options, signal: outer.signal });
    outer.onEnd(grant.release);
    for (const key of grant.claim.keys) outer.hold(key);
    const grants = await verifier.verify(grant, { mustKnowLock: true });
    await this.#orStop(
      database.enterWithin(outer, {
        grants,
        rule: 'reusable',
        waitMs: undefined,
        signal: undefined,
      }),
    );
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
    const names = joined.map((name) => this.#parts.namespace + name);
    const released = await this.#outer
      .query(
        `select pg_catalog.min(name) as answer from pg_catalog.unnest(${literal(names)}) name where not holdfast_guard.is_holder(name)`,
      )
      .catch((error) =>
        Promise.reject(findServerError(error)?.state === '25P02' ? commitError(error) : error),
      );
    if (!released) return;
    throw invalidArgument(
      `a rollback to a savepoint from before its call has released "${released}": join a lock outside of nested transactions that may fail`,
    );
  }

  /** If the step fails, the transaction cannot commit, even if the enclosing work catches the error. */
  async #orStop<T>(step: Promise<T>): Promise<T> {
    try {
      return await step;
    } catch (cause) {
      const text = `the transaction cannot commit, because a call that had joined it has failed: ${errorMessage(cause)}`;
      this.#outer.stop(new HoldfastError('invalid-argument', text, { cause }));
      throw cause;
    }
  }
}
