/**
 * One transaction of the guard, with any client: its phases, its time limits, and the meaning of a failure in each phase.
 * The drivers in `clients/` send the statements.
 */
import type { Clock } from '../../base/clock.ts';
import { deferred } from '../../base/deferred.ts';
import { HoldfastError } from '../../model/errors.ts';
import { isStandbyWarning, UNCONFIRMED_COMMIT } from '../../postgres/facts.ts';
import {
  commitError,
  controlError,
  databaseError,
  endedError,
  findServerError,
  idleError,
  lostCommitError,
  lostConnectionError,
} from './errors.ts';
import { findTransactionControl } from './transaction-control.ts';

// biome-ignore lint/suspicious/noExplicitAny: clients, transactions and results belong to libraries that are not imported.
export type Foreign = any;

/** Runs a statement of the guard, and returns the text in its column `answer`. */
export type Query = (text: string) => Promise<string | null | undefined>;

/** Begins, sends `plan.opening`, calls `runWork`, sends `plan.closing`, and commits. Rolls back after an error. */
export type Driver = (transaction: Transaction) => Promise<unknown>;

export interface Plan<T> {
  /** Statements whose results do not matter, so that they can travel with `begin` and `commit`. */
  readonly opening: readonly string[];
  readonly closing: readonly string[];
  work(tx: Foreign, query: Query): Promise<T>;
  readonly clock: Clock;
  /** The idle limit that `opening` sets in the database. 0 means none. */
  readonly idleMs: number;
  /** How long it may take to get a connection and to run `opening`. */
  readonly openingMsMax: number;
}

/**
 * How long to wait for an answer, because the system reports a lost network only after many minutes. The limit is
 * generous: a commit checks deferred constraints and may wait for a replica.
 */
const ANSWER_MS_MAX = 60_000;

export class Transaction<T = unknown> {
  readonly plan: Plan<T>;
  #phase: 'opening' | 'working' | 'rolling back' | 'committing' = 'opening';
  readonly #interruption = deferred<never>();
  #isInterrupted = false;
  #isLost = false;
  #hasLibraryBegun = false;
  #result: T | undefined;
  #failure: unknown;
  #cancelLimit = (): void => {};
  /** When the last two statements began. The last one may have been sent to a connection that had already ended. */
  #sentAt: readonly [number, number] = [0, 0];

  constructor(plan: Plan<T>) {
    this.plan = plan;
  }

  get isOpening(): boolean {
    return this.#phase === 'opening' && !this.#isInterrupted;
  }

  /** The connection has failed. */
  get isLost(): boolean {
    return this.#isLost;
  }

  /** A query builder has sent its `begin` to `isLibraryControl`, so its statements will pass this transaction, too. */
  get hasLibraryBegun(): boolean {
    return this.#hasLibraryBegun;
  }

  async run(driver: Driver): Promise<T> {
    const now = this.plan.clock.now();
    this.#sentAt = [now, now];
    this.#limit(this.plan.openingMsMax, () => {
      const text = 'the transaction did not begin in time: is a connection of the pool free?';
      return new HoldfastError('deadline-exceeded', text);
    });
    try {
      await this.unlessInterrupted(driver(this));
      return this.#result as T;
    } catch (error) {
      throw this.#explain(error);
    } finally {
      this.#isInterrupted = true;
      this.#cancelLimit();
    }
  }

  /** `finish` runs after successful work, and counts as a part of it. */
  async runWork(tx: Foreign, query: Query, finish?: () => unknown): Promise<void> {
    if (this.#isInterrupted) throw endedError();
    this.#cancelLimit();
    this.#phase = 'working';
    try {
      // After an interruption the work may never end, for example if it waits for this connection of the pool.
      this.#result = await this.unlessInterrupted(this.plan.work(tx, query));
      await finish?.();
      this.#limit(ANSWER_MS_MAX, () => lostCommitError('no answer came in time'));
      // A commit that finds the connection closed would have an unknown outcome.
      if (this.#hasIdledSince(this.#sentAt[1])) await query('select 1');
      if (this.#isInterrupted) throw endedError();
      this.#phase = 'committing';
    } catch (error) {
      this.#phase = 'rolling back';
      this.#failure = error;
      this.#limit(this.plan.idleMs || ANSWER_MS_MAX, () => error);
      throw error;
    }
  }

  /**
   * Drivers call this for each statement of the work, and do not send one that is refused. After the work, it would run
   * in the next transaction of the connection. After a `commit` of the work, nothing would be protected.
   */
  checkStatement(text: unknown): HoldfastError | undefined {
    if (this.#phase !== 'working' || this.#isInterrupted) return endedError();
    this.#sentAt = [this.#sentAt[1], this.plan.clock.now()];
    const control = findTransactionControl(String(text));
    return control ? controlError(control) : undefined;
  }

  /** Whether a query builder begins or ends its transaction object. Drivers skip that, and send their own statements. */
  isLibraryControl(text: unknown): boolean {
    if (this.#phase === 'working') return false;
    const control = findTransactionControl(String(text));
    // A late text of the work that only contains a `commit` must be refused, not skipped.
    if (!control || !String(text).trimStart().startsWith(control)) return false;
    this.#hasLibraryBegun = true;
    return true;
  }

  /** Makes `run` fail at once. A commit that has not been sent is not sent any more. */
  interrupt(error: unknown): void {
    this.#isInterrupted = true;
    this.#interruption.reject(error);
  }

  readonly loseConnection = (error: unknown): void => {
    this.#isLost ||= !this.#isInterrupted;
    this.interrupt(error);
  };

  readonly onNotice = (notice: Foreign): void => {
    if (!isStandbyWarning(notice)) return;
    this.interrupt(new HoldfastError('unavailable', UNCONFIRMED_COMMIT, { outcome: 'unknown' }));
  };

  unlessInterrupted<R>(step: Promise<R>): Promise<R> {
    return Promise.race([step, this.#interruption.promise]);
  }

  #limit(ms: number, makeError: () => unknown): void {
    const { clock } = this.plan;
    this.#cancelLimit();
    if (this.#isInterrupted) return;
    this.#cancelLimit = clock.wakeAt(clock.now() + ms, () => this.interrupt(makeError()));
  }

  #hasIdledSince(at: number): boolean {
    const { idleMs, clock } = this.plan;
    return idleMs > 0 && clock.now() - at >= idleMs;
  }

  #explain(last: unknown): unknown {
    const error = this.#phase === 'rolling back' ? this.#failure : last;
    if (HoldfastError.is(error)) return error;
    const state = findServerError(error)?.state ?? '';
    if (this.#phase === 'opening' || state.startsWith('HF')) return databaseError(error);
    if (state === '25P03') return idleError(error);
    if (this.#phase === 'committing') return commitError(error);
    if (!this.#isLost) return error;
    // PgBouncer and some clients drop the reason for which the database has closed the connection.
    const isIdle = !state.startsWith('57P') && this.#hasIdledSince(this.#sentAt[0]);
    return isIdle ? idleError(error) : lostConnectionError(error);
  }
}

/** Runs statements of the guard in a transaction of their own. */
export async function runStatements<T>(
  driver: Driver,
  clock: Clock,
  statements: (query: Query) => Promise<T>,
): Promise<T> {
  // They must see what a concurrent installer has committed, and a paused process must not keep a table locked.
  const opening = [
    'set transaction isolation level read committed',
    `set local idle_in_transaction_session_timeout = '10s'`,
  ];
  const work = (_: unknown, query: Query) => statements(query);
  const plan = { opening, closing: [], work, clock, idleMs: 0, openingMsMax: ANSWER_MS_MAX };
  try {
    return await new Transaction(plan).run(driver);
  } catch (error) {
    throw databaseError(error);
  }
}
