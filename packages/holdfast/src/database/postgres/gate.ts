/**
 * Stands between a transaction and a client of PostgreSQL. It gives the driver in `clients/` the statements of the guard,
 * checks those of the work, and knows what an error means in each phase.
 */
import { abortable } from '../../base/abort.ts';
import { abortAfter, type Clock } from '../../base/clock.ts';
import { controlError } from '../../guard/contract.ts';
import { HoldfastError } from '../../model/errors.ts';
import type { PgModule } from '../../postgres/driver.ts';
import { isStandbyWarning, UNCONFIRMED_COMMIT } from '../../postgres/facts.ts';
import type { CallbackHooks } from '../callback-hooks.ts';
import { endedError, silentConnectionError } from '../errors.ts';
import { RunningStatements } from '../running-statements.ts';
import { type Obstacle, Transaction, type TransactionDriver, unwrap } from '../transaction.ts';
import {
  commitError,
  databaseError,
  findServerError,
  idleError,
  lostConnectionError,
  STATES,
} from './errors.ts';
import { runAsGuard, runOutside } from './follow-exits.ts';
import { findTransactionControl } from './transaction-control.ts';

/** The text in the column `result`, through which the guard's statements return their result. */
export type ResultText = string | null | undefined;

/** Runs a statement of the guard, and returns the text in its column `result`. */
export type Query = (text: string) => Promise<ResultText>;

export interface Driver {
  /** Begins, sends the gate's opening, awaits `lend`, sends the closing, and commits. Rolls back after an error. */
  transact(gate: StatementGate): Promise<unknown>;
  /** Lends a connection in no transaction, whose `query` takes several statements. Some clients cannot do that. */
  readonly borrow?: <T>(use: (query: Query) => Promise<T>) => Promise<T>;
  /** Identifies the pool. Clients that share their connections have the same object here, as far as they reveal it. */
  readonly pool: object;
  readonly poolSize?: number | undefined;
  readonly tracksChanges?: boolean | undefined;
  /**
   * Returns a pool of `pg`, or settings for one, that connects to the client's database. It is absent if the client
   * hides its settings.
   */
  readonly reveal?: (() => object | Promise<object>) | undefined;
  /** Finds the copy of `pg` that the client uses. It is absent for other drivers. */
  readonly findPg?: (() => PgModule | Promise<PgModule>) | undefined;
}

/** The connection with an open transaction that a driver lends to the work. */
export interface OpenConnection {
  /** The client's own transaction object. */
  readonly tx: object;
  readonly hooks?: CallbackHooks | undefined;
  readonly query: Query;
  /** The answer of the last statement of the opening that has returned a row. */
  readonly result: ResultText;
  /** Whether a statement is running, so that the client cannot send another. */
  readonly isBusy?: (() => boolean) | undefined;
  /** Runs after successful work, and counts as a part of it. */
  readonly finish?: () => Promise<unknown> | undefined;
}

/** The guard's statements before and after the work. They share a round trip with `begin` and `commit`, if the client allows it. */
interface Script {
  readonly opening: readonly string[];
  /** The work may add to these. */
  readonly closing: string[];
}

/** An empty statement restarts the idle limit, and cannot fail, not even after a failed statement of the work. */
export const KEEP_ALIVE = '-- holdfast keeps this transaction alive';
/** A busy server gets at least this long to answer a keep-alive. */
const KEEP_ALIVE_MS_MIN = 5_000;
const EVALUATION_MS_MAX = 30_000;
/** The idle limit of a transaction that runs only statements of the guard. */
const OWN_IDLE_MS = 10_000;
export const READ_COMMITTED = 'set transaction isolation level read committed';

export class StatementGate implements TransactionDriver {
  readonly transaction: Transaction;
  readonly script: Script;
  /** For the clients that do not tell whether they await an answer, or cannot close a connection. */
  readonly running: RunningStatements = new RunningStatements();
  protected readonly driver: Driver;
  protected connection: OpenConnection | undefined;
  #isLost = false;
  /** When the keep-alive that has no answer yet is overdue. Behind a statement, it may take any time. */
  #keepAliveDueMs: number | undefined;
  #hasLibraryBegun = false;

  constructor(driver: Driver, transaction: Transaction, script: Script) {
    this.driver = driver;
    this.transaction = transaction;
    this.script = script;
  }

  /** Whether a library's `begin` has reached `isLibraryControl`. That proves that the guard will see its other statements too. */
  get hasLibraryBegun(): boolean {
    return this.#hasLibraryBegun;
  }

  /** Exists while the body of the transaction runs. */
  get open(): OpenConnection {
    return this.connection!;
  }

  transact(): Promise<unknown> {
    const run = this.transaction.plan.isInternal ? runOutside : runAsGuard;
    return run(() => this.driver.transact(this));
  }

  /** A driver calls this after the opening. It commits if the result resolves, and rolls back if it rejects. */
  lend(connection: OpenConnection, obstacle?: Obstacle): Promise<void> {
    this.connection = connection;
    return this.transaction.lend(connection.tx, connection.hooks, obstacle);
  }

  /** Returns an error if the driver must not send this statement. A `commit` would leave the later ones unprotected. */
  checkStatement(text: unknown): Error | undefined {
    const rejection = this.connection ? this.transaction.checkStatement() : endedError();
    if (rejection) return rejection;
    const control = findTransactionControl(String(text));
    return control ? controlError(control) : undefined;
  }

  /** Whether this is a library's own `begin`, `commit` or `rollback`. Drivers skip such a statement, and send their own. */
  isLibraryControl(text: unknown): boolean {
    if (this.transaction.phase === 'open' && !this.transaction.isAborted) return false;
    const control = findTransactionControl(String(text));
    // A late text of the work that only contains a `commit` must be refused, not skipped.
    if (!control || !String(text).trimStart().startsWith(control)) return false;
    this.#hasLibraryBegun = true;
    return true;
  }

  readonly loseConnection = (error: unknown): void => {
    this.#isLost ||= !this.transaction.isAborted;
    this.transaction.abort(error);
  };

  readonly onNotice = (notice: { readonly routine?: string }): void => {
    if (!isStandbyWarning(notice)) return;
    this.transaction.abort(
      new HoldfastError('unavailable', UNCONFIRMED_COMMIT, { outcome: 'unknown' }),
    );
  };

  isBusy(): boolean {
    return !this.running.isEmpty || (this.connection?.isBusy?.() ?? false);
  }

  keepAlive(): void {
    const { query, isBusy } = this.open;
    const { clock, idleMs } = this.transaction.plan;
    const isOverdue = clock.now() > (this.#keepAliveDueMs ?? Infinity);
    if (isOverdue && !this.transaction.keepAlive.wasPaused) this.giveUpSilent();
    if (this.#keepAliveDueMs !== undefined || isBusy?.()) return;
    const onResponse = (): void => {
      this.#keepAliveDueMs = undefined;
    };
    const limitMs = this.running.isEmpty ? Math.max(idleMs, KEEP_ALIVE_MS_MIN) : Infinity;
    this.#keepAliveDueMs = clock.now() + limitMs;
    query(KEEP_ALIVE).then(onResponse, onResponse);
  }

  protected giveUpSilent(): void {
    if (this.transaction.phase !== 'open') return;
    const error = silentConnectionError();
    this.loseConnection(error);
    this.running.fail(error);
  }

  finish(): Promise<unknown> | undefined {
    const { finish, query } = this.open;
    // After a pause the database may have closed the connection. A probe fails with a known outcome, which a commit
    // would not.
    return this.transaction.keepAlive.wasPaused ? query('select 1').then(finish) : finish?.();
  }

  explain(error: unknown): unknown {
    if (HoldfastError.is(error)) return error;
    const { phase, isAborted, keepAlive, plan } = this.transaction;
    const state = findServerError(error)?.state ?? '';
    // These are the refusals of the guard's SQL, and conflicts.
    if (phase === 'opening' || /^(HF|40001|40P01)/.test(state)) return databaseError(error);
    if (state === STATES.idleTimeout) return idleError(error, plan);
    if (phase === 'committing') return commitError(error);
    const isEndedByServer = state.startsWith('57P');
    // The last message of a server process can arrive long before the end of its connection. The rollback then never returns.
    const hasBackendEnded = isAborted && isEndedByServer;
    if (!this.#isLost && !hasBackendEnded) return error;
    // PgBouncer and some clients drop the reason for which the database has closed the connection.
    return keepAlive.wasPaused && !isEndedByServer
      ? idleError(error, plan)
      : lostConnectionError(error);
  }
}

/** Runs a transaction that shows no grant. `body` gets the answer of the opening. */
export async function runScript<T>(
  driver: Driver,
  { clock, opening }: { readonly clock: Clock; readonly opening: readonly string[] },
  body: (connection: OpenConnection) => Promise<T>,
): Promise<T> {
  const tokenCheck = { grants: [], rule: 'reusable', waitMs: undefined, graceMs: 0 } as const;
  const plan = { ...tokenCheck, clock, idleMs: OWN_IDLE_MS, isInternal: true };
  const transaction = new Transaction(
    plan,
    (made) => new StatementGate(driver, made, { opening, closing: [] }),
  );
  const result = await transaction.run(() => {
    const { open } = transaction.driver;
    // An enclosing `follow` must not check the guard's own statements. The body keeps the caller's context, though,
    // because it may start a job, which a replaced holder isn't allowed to do.
    return body({ ...open, query: (text) => runOutside(() => open.query(text)) });
  });
  return unwrap(result);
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
    READ_COMMITTED,
    `set local idle_in_transaction_session_timeout = ${OWN_IDLE_MS}`,
  ];
  try {
    return await runScript(driver, { clock, opening }, ({ query }) => statements(query));
  } catch (error) {
    throw databaseError(error);
  }
}

/** Returns the value of an SQL expression, from a transaction of its own. */
export function evaluate(driver: Driver, clock: Clock, expression: string): Promise<ResultText> {
  return runStatements(driver, clock, async (query) => {
    const { signal, unlink } = abortAfter(clock, EVALUATION_MS_MAX, silentConnectionError());
    return await abortable(query(`select (${expression})::text as result`), signal).finally(unlink);
  });
}
