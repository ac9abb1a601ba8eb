/** The calls of `withLock` that have joined one transaction. It keeps their locks until it ends. */
import { abortable } from '../../base/abort.ts';
import type { Grant } from '../../client/grant.ts';
import type { Lockable, RunOptions } from '../../client/recipes/lockable.ts';
import { parseDuration } from '../../model/duration.ts';
import { errorMessage, HoldfastError, invalidArgument } from '../../model/errors.ts';
import { TimeLimit } from '../../model/time-limit.ts';
import type { GrantVerifier } from '../grants/grant-verifier.ts';
import type { FencedDatabase } from './fenced-database.ts';
import type { GuardedTransaction } from './guarded-transaction.ts';
import { restOfWait } from './transaction-locks.ts';
import { Turns } from './turns.ts';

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
  /** By name. A transaction lock has no grant. */
  readonly #grants = new Map<string, Grant | undefined>();
  /** The database cannot keep two calls in one transaction apart. */
  readonly #turns: Turns;
  #running = 0;

  constructor(outer: GuardedTransaction, parts: Parts) {
    this.#outer = outer;
    this.#parts = parts;
    this.#turns = new Turns(parts.database.clock);
  }

  /** If a lock is not free in time, the transaction can still commit. If the work fails, it cannot. */
  async run(
    names: string | readonly string[],
    work: (open: GuardedTransaction) => Promise<unknown>,
    options: JoinOptions,
  ): Promise<unknown> {
    const { wait, signal, timeLimit } = options;
    const waitMs = wait === undefined ? undefined : parseDuration(wait, 'wait');
    const limit = TimeLimit.of(this.#parts.database.clock, timeLimit);
    const sorted = [...new Set([names].flat())].sort();
    const holdAndWork = async ([name, ...rest]: readonly string[]): Promise<unknown> => {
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

  /** The transaction must not commit half of a call. Errors: `invalid-argument`. */
  ensureSettled(): void {
    if (this.#running === 0) return;
    throw invalidArgument(
      'a call that has joined the transaction still runs: await it before the work returns',
    );
  }

  async #hold(name: string, waitMs: number, { ttl }: JoinOptions): Promise<void> {
    const { database, verifier, namespace, holdInTransaction } = this.#parts;
    const outer = this.#outer;
    outer.ensureUsable();
    if (outer.names.includes(namespace + name)) return;
    this.#register(name);
    const untilMs = database.clock.now() + waitMs;
    const hasLease = this.#grants.get(name) !== undefined;
    if (hasLease || !(await this.#orStop(holdInTransaction(name, waitMs)))) {
      const wait = restOfWait(untilMs - database.clock.now());
      const grant = this.#grants.get(name) ?? (await this.#acquire(name, { wait, ttl }));
      // The grant is shown again each time, because a rollback to a savepoint may have undone its admission.
      const grants = await verifier.verifyEntry(grant);
      await this.#orStop(
        database.enterWithin(outer, {
          grants,
          rule: 'reusable',
          waitMs: undefined,
          signal: undefined,
        }),
      );
    }
    // Without a later savepoint, an error of the work would release the name.
    await outer.query('savepoint holdfast_joined');
  }

  #register(name: string): void {
    if (this.#grants.has(name)) return;
    if (this.#grants.size >= NAMES_MAX) {
      const text = `a transaction can join at most ${NAMES_MAX} locks: take one lock for all rows, or use several transactions`;
      throw new HoldfastError('resource-exhausted', text);
    }
    this.#grants.set(name, undefined);
  }

  async #acquire(name: string, options: JoinOptions): Promise<Grant> {
    const outer = this.#outer;
    const grant = await this.#parts.lock(name).acquire({ ...options, signal: outer.signal });
    this.#grants.set(name, grant);
    outer.onEnd(grant.release);
    for (const key of grant.claim.keys) outer.hold(key);
    return grant;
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
