/**
 * One transaction of the guard, with any client: its phases, its time limits, and the meaning of a failure in each phase.
 * The drivers in `clients/` send the statements.
 *
 *     run(work)                    driver
 *       │ ── transact ───────────▶ begin, plan.opening
 *       │ ◀──────────── lend ───── waits
 *      work(tx)                      │
 *       │ ── the work's outcome ─▶ plan.closing, commit; or rollback
 *
 * The work runs in `run`, not inside the client's callback. So `run` outlasts it, even if the client gives up earlier.
 */
import type { Clock } from '../../base/clock.ts';
import { deferred } from '../../base/deferred.ts';
import { controlError } from '../../guard/contract.ts';
import { HoldfastError } from '../../model/errors.ts';
import { isStandbyWarning, UNCONFIRMED_COMMIT } from '../../postgres/facts.ts';
import {
  commitError,
  databaseError,
  endedError,
  findServerError,
  idleError,
  lostCommitError,
  lostConnectionError,
  unsuitableClient,
} from './errors.ts';
import { findTransactionControl } from './transaction-control.ts';

/** The text in the column `answer`, through which the guard's statements return their result. */
export type Answer = string | null | undefined;

/** Runs a statement of the guard, and returns the text in its column `answer`. */
export type Query = (text: string) => Promise<Answer>;

export interface Driver {
  /** Begins, sends `plan.opening`, awaits `lend`, sends `plan.closing`, and commits. Rolls back after an error. */
  transact(transaction: Transaction): Promise<unknown>;
  /** Identifies the pool. Clients that share their connections have the same object here, as far as they reveal it. */
  readonly pool: object;
  readonly poolSize?: number | undefined;
  /**
   * Returns a pool of `pg`, or settings for one, that connects to the client's database. It is absent if the client
   * hides its settings.
   */
  readonly reveal?: (() => object | Promise<object>) | undefined;
}

/** The connection with an open transaction that a driver lends to the work. */
export interface OpenConnection {
  /** The client's own transaction object. */
  readonly tx: object;
  readonly query: Query;
  /** The answer of the last statement in `plan.opening` that has returned a row. */
  readonly answer: Answer;
  /** Whether a statement is running, so that the client cannot send another. */
  readonly isBusy?: (() => boolean) | undefined;
  /** Runs after successful work, and counts as a part of it. */
  finish?(): unknown;
}

export interface Plan {
  /**
   * The guard's statements before and after the work. They share a round trip with `begin` and `commit`, if the client
   * allows it.
   */
  readonly opening: readonly string[];
  readonly closing: readonly string[];
  readonly clock: Clock;
  /** The idle limit that `opening` sets in the database. 0 means none. */
  readonly idleMs: number;
  /** How long it may take to get a connection and to run `opening`. */
  readonly openingMsMax: number;
  /** Called before each statement of the work, and before the commit. It may interrupt the transaction. */
  readonly check?: () => void;
  /** Called each time that the transaction is kept alive, with the time since the last statement of the work. */
  readonly onKeepAlive?: (silentMs: number) => void;
}

/**
 * How long to wait for an answer, because the system reports a lost network only after many minutes. The limit is
 * generous: a commit checks deferred constraints and may wait for a replica.
 */
const ANSWER_MS_MAX = 60_000;
/** An empty statement restarts the idle limit, and cannot fail, not even after a failed statement of the work. */
const KEEP_ALIVE = '-- holdfast keeps this transaction alive';
const KEEP_ALIVES_PER_IDLE_LIMIT = 4;

export class Transaction {
  readonly plan: Plan;
  #phase: 'opening' | 'working' | 'rolling back' | 'committing' = 'opening';
  readonly #opened = deferred<OpenConnection>();
  readonly #worked = deferred<void>();
  readonly #interruption = deferred<never>();
  #isInterrupted = false;
  #isLost = false;
  #hasLibraryBegun = false;
  /** Why the transaction cannot commit any more. */
  #failure: { readonly error: unknown } | undefined;
  #cancelTimer = (): void => {};
  #isKeepAliveSent = false;
  /** When this process last sent a statement, or had the chance to. */
  #activeAtMs = 0;
  #statementAtMs = 0;
  #wasPaused = false;
  /** Called if the work is stopped while it runs, and when the transaction is interrupted. */
  onStop: ((error: unknown, isInterrupted: boolean) => void) | undefined;

  constructor(plan: Plan) {
    this.plan = plan;
  }

  get isOpening(): boolean {
    return this.#phase === 'opening' && !this.#isInterrupted;
  }

  get isCommitting(): boolean {
    return this.#phase === 'committing';
  }

  /**
   * Whether a query builder's `begin` has reached `isLibraryControl`. That proves that the guard will see its other
   * statements too.
   */
  get hasLibraryBegun(): boolean {
    return this.#hasLibraryBegun;
  }

  /** Runs the work in the transaction. The call settles after the work, and after the commit or the rollback. */
  async run<T>(driver: Driver, work: (connection: OpenConnection) => Promise<T>): Promise<T> {
    this.#limit(this.plan.openingMsMax, () => {
      const text = 'the transaction did not begin in time: is a connection of the pool free?';
      return new HoldfastError('deadline-exceeded', text);
    });
    try {
      const ended = this.unlessInterrupted(driver.transact(this));
      const connection = await Promise.race([this.#opened.promise, ended]);
      if (this.#phase === 'opening') throw unsuitableClient('it has not run the transaction');
      let result: T | undefined;
      try {
        if (!this.#failure) result = await work(connection as OpenConnection);
      } catch (error) {
        this.#onWorkFailure(error);
      }
      this.#worked.resolve();
      await ended;
      if (!this.isCommitting) throw unsuitableClient('it has hidden a rollback');
      return result as T;
    } catch (error) {
      throw this.#explain(error);
    } finally {
      this.#isInterrupted = true;
      this.#cancelTimer();
    }
  }

  /**
   * Hands the connection to the work. A driver calls this after `plan.opening`, commits if it resolves, and rolls back
   * if it rejects.
   */
  async lend(connection: OpenConnection): Promise<void> {
    if (this.#isInterrupted) throw endedError();
    this.#phase = 'working';
    this.#activeAtMs = this.plan.clock.now();
    this.#statementAtMs = this.#activeAtMs;
    this.#keepAlive(connection);
    this.#opened.resolve(connection);
    try {
      // After an interruption the work may never end, and must not keep its connection.
      await this.unlessInterrupted(this.#worked.promise);
      if (!this.#failure) await connection.finish?.();
      this.#ensureWanted();
      this.#limit(ANSWER_MS_MAX, () => lostCommitError('no answer came in time'));
      // After a pause the database may have closed the connection. A probe fails with a known outcome, which a commit
      // would not.
      if (this.#wasPaused) await connection.query('select 1');
      this.#ensureWanted();
      this.#phase = 'committing';
    } catch (error) {
      this.#phase = 'rolling back';
      this.#failure ??= { error };
      this.#limit(this.plan.idleMs || ANSWER_MS_MAX, () => error);
      throw error;
    }
  }

  /**
   * Returns an error if the driver must not send this statement of the work. A statement after the end of the work
   * would run in the connection's next transaction. A `commit` by the work would leave its later statements
   * unprotected.
   */
  checkStatement(text: unknown): Error | undefined {
    if (this.#phase === 'working') this.#noteActivity();
    if (this.#phase !== 'working' || this.#isInterrupted || this.#failure) {
      const reason = this.#failure?.error;
      return HoldfastError.is(reason) ? reason : endedError();
    }
    this.#statementAtMs = this.#activeAtMs;
    const control = findTransactionControl(String(text));
    return control ? controlError(control) : undefined;
  }

  /**
   * Whether this is a query builder's own `begin`, `commit` or `rollback`. Drivers skip such a statement, and send
   * their own.
   */
  isLibraryControl(text: unknown): boolean {
    if (this.#phase === 'working') return false;
    const control = findTransactionControl(String(text));
    // A late text of the work that only contains a `commit` must be refused, not skipped.
    if (!control || !String(text).trimStart().startsWith(control)) return false;
    this.#hasLibraryBegun = true;
    return true;
  }

  /** Refuses further statements and the commit. The transaction keeps its locks until the work settles. */
  stop(error: unknown): void {
    if (this.#phase === 'opening') this.interrupt(error);
    if (this.#phase !== 'working' || this.#failure) return;
    this.#failure = { error };
    this.onStop?.(error, false);
  }

  /** Gives up the connection at once. A commit that has not been sent is not sent any more. */
  interrupt(error: unknown): void {
    if (this.#isInterrupted) return;
    this.#isInterrupted = true;
    if (this.#phase === 'working') this.#failure ??= { error };
    this.#cancelTimer();
    this.#interruption.promise.catch(() => {});
    this.#interruption.reject(error);
    this.onStop?.(this.#explain(error), true);
  }

  readonly loseConnection = (error: unknown): void => {
    this.#isLost ||= !this.#isInterrupted;
    this.interrupt(error);
  };

  readonly onNotice = (notice: { readonly routine?: string }): void => {
    if (!isStandbyWarning(notice)) return;
    this.interrupt(new HoldfastError('unavailable', UNCONFIRMED_COMMIT, { outcome: 'unknown' }));
  };

  unlessInterrupted<R>(step: Promise<R>): Promise<R> {
    return Promise.race([step, this.#interruption.promise]);
  }

  /**
   * Records the error of the work. If it only follows from a stop, such as a cancelled statement, the reason for the
   * stop is kept.
   */
  #onWorkFailure(error: unknown): void {
    // Sequelize keeps the cause in `original`.
    const { original, cause = original } = Object(error);
    const isConsequence =
      this.#isInterrupted ||
      cause === this.#failure?.error ||
      ['57014', '25P02'].includes(findServerError(error)?.state ?? '');
    if (!this.#failure || !isConsequence) this.#failure = { error };
  }

  #ensureWanted(): void {
    if (!this.#failure) this.#noteActivity();
    if (this.#failure) throw this.#failure.error;
  }

  /**
   * Sends empty statements, so that the transaction survives work that awaits other things. A paused process sends
   * none, so the database ends its transaction.
   */
  #keepAlive(connection: OpenConnection): void {
    const { clock, idleMs } = this.plan;
    this.#cancelTimer();
    if (idleMs === 0 || this.#isInterrupted) return;
    const onAnswer = (): void => {
      this.#isKeepAliveSent = false;
    };
    const send = (): void => {
      this.#noteActivity();
      this.#keepAlive(connection);
      this.plan.onKeepAlive?.(clock.now() - this.#statementAtMs);
      if (this.#isInterrupted || this.#isKeepAliveSent || connection.isBusy?.()) return;
      this.#isKeepAliveSent = true;
      connection.query(KEEP_ALIVE).then(onAnswer, onAnswer);
    };
    this.#cancelTimer = clock.wakeAt(clock.now() + idleMs / KEEP_ALIVES_PER_IDLE_LIMIT, send);
  }

  #noteActivity(): void {
    const { clock, idleMs, check } = this.plan;
    const nowMs = clock.now();
    this.#wasPaused ||= idleMs > 0 && nowMs - this.#activeAtMs >= idleMs;
    this.#activeAtMs = nowMs;
    if (!this.#isInterrupted) check?.();
  }

  #limit(ms: number, makeError: () => unknown): void {
    const { clock } = this.plan;
    this.#cancelTimer();
    if (this.#isInterrupted) return;
    this.#cancelTimer = clock.wakeAt(clock.now() + ms, () => this.interrupt(makeError()));
  }

  /** Chooses the error for the caller, by the phase in which the transaction has failed. */
  #explain(last: unknown): unknown {
    const error = this.#failure ? this.#failure.error : last;
    if (HoldfastError.is(error)) return error;
    const state = findServerError(error)?.state ?? '';
    if (this.#phase === 'opening' || state.startsWith('HF')) return databaseError(error);
    if (state === '25P03') return idleError(error);
    if (this.#phase === 'committing') return commitError(error);
    // The last message of a backend can arrive long before the end of its connection. The rollback then has no answer.
    const hasBackendEnded = this.#isInterrupted && state.startsWith('57P');
    if (!this.#isLost && !hasBackendEnded) return error;
    // PgBouncer and some clients drop the reason for which the database has closed the connection.
    this.#noteActivity();
    return this.#wasPaused && !state.startsWith('57P')
      ? idleError(error)
      : lostConnectionError(error);
  }
}

/** Runs statements of the guard in a transaction of their own. */
export async function runStatements<T>(
  driver: Driver,
  clock: Clock,
  statements: (query: Query) => Promise<T>,
): Promise<T> {
  // The statements must see what a concurrent installer has committed, and a paused process must not keep a table
  // locked.
  const opening = [
    'set transaction isolation level read committed',
    `set local idle_in_transaction_session_timeout = '10s'`,
  ];
  const plan = { opening, closing: [], clock, idleMs: 0, openingMsMax: ANSWER_MS_MAX };
  try {
    return await new Transaction(plan).run(driver, ({ query }) => statements(query));
  } catch (error) {
    throw databaseError(error);
  }
}
