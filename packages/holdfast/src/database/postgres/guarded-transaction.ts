/** A transaction in which the user's work runs under locks: what stops it, and what ends with it. */

import { onAbort } from '../../base/abort.ts';
import type { VerifiedGrant } from '../../guard/grants/verified-grant.ts';
import { abortError } from '../../model/errors.ts';
import { type Key, RunningWork } from '../../model/nesting.ts';
import { runWork } from '../orms/work.ts';
import { awaitWork } from './clients/postgres-js.ts';
import { call } from './literal.ts';
import {
  type Answer,
  type Driver,
  type OpenConnection,
  type Plan,
  runStatements,
  Transaction,
} from './transaction.ts';

/**
 * The work runs after this savepoint, so that the transaction keeps its locks when a statement fails. Releasing the
 * savepoint then fails, which reveals the error. A plain `commit` would roll back, and clients would report success.
 */
const SAVEPOINT = 'savepoint holdfast_work';
const CLOSING = [`release ${SAVEPOINT}`];
/** Work that was stopped gets this long to end by itself, before its running statement is cancelled. */
const CANCEL_AFTER_MS = 100;

export class GuardedTransaction {
  /** The names, with their namespace, that the transaction holds exclusively from its beginning. */
  readonly names: readonly string[];
  /** Runs after successful work, and prevents the commit if it fails. */
  beforeCommit: (() => Promise<void>) | undefined;
  /** Called once if the work sends no statement for the idle limit. */
  onLongSilence: (() => void) | undefined;
  readonly #driver: Driver;
  readonly #transaction: Transaction;
  readonly #work = new RunningWork();
  readonly #grantChecks: (() => void)[] = [];
  #endListeners: (() => unknown)[] | undefined = [];
  #connection: OpenConnection | undefined;
  #controller: AbortController | undefined;
  #stopped: { readonly error: unknown } | undefined;
  #keepStatement: (() => void) | undefined;

  /**
   * The statements of `plan.opening` must answer with null or with the result of the SQL function `backend_id`, which
   * is needed to cancel a statement.
   */
  constructor(driver: Driver, names: readonly string[], plan: Omit<Plan, 'closing'>) {
    this.names = names;
    this.#driver = driver;
    this.#transaction = new Transaction({
      ...plan,
      opening: [...plan.opening, SAVEPOINT],
      closing: CLOSING,
      check: () => {
        for (const check of this.#grantChecks) check();
      },
      onKeepAlive: (silentMs) => this.#onKeepAlive(silentMs),
    });
    this.#transaction.onStop = (error, isInterrupted) => this.#onStop(error, isInterrupted);
  }

  /** The client's own transaction object. */
  get tx(): object {
    return this.#connection!.tx;
  }

  /** The value that the statements of `plan.opening` have returned. */
  get answer(): Answer {
    return this.#connection!.answer;
  }

  /** Why the transaction was stopped or interrupted, if it was. */
  get stopReason(): unknown {
    return this.#stopped?.error;
  }

  /** Aborts when the transaction can no longer commit. */
  get signal(): AbortSignal {
    if (!this.#controller) {
      this.#controller = new AbortController();
      if (this.#stopped) this.#controller.abort(this.#stopped.error);
    }
    return this.#controller.signal;
  }

  /** Runs the work in the transaction. `key` tells the deadlock detection that the work holds a connection of the pool. */
  async run<T>(key: Key, work: () => Promise<T>): Promise<T> {
    try {
      if (this.#stopped) throw this.#stopped.error;
      return await this.#transaction.run(this.#driver, async (connection) => {
        this.#connection = connection;
        this.ensureUsable();
        const result = await this.#work.run([key], work);
        if (this.beforeCommit) await this.beforeCommit();
        return result;
      });
    } finally {
      if (this.#endListeners) this.#keepStatement?.();
      const ending = this.#end();
      if (ending.length > 0) await Promise.all(ending);
    }
  }

  /** Calls the user's work as the client's own transaction would. */
  work<Tx, T>(work: (tx: Tx) => T | PromiseLike<T>): Promise<T> {
    return runWork(this.tx, () => awaitWork(() => work(this.tx as Tx)));
  }

  /** Runs a statement of the guard during the work. */
  async query(text: string): Promise<Answer> {
    this.ensureUsable();
    return await this.#connection!.query(text);
  }

  ensureUsable(): void {
    const refusal = this.#transaction.checkStatement('');
    if (refusal) throw refusal;
  }

  /** Notes that the work holds a lock, so that a nested call for the same lock fails with `deadlock`. */
  hold(key: Key): void {
    if (this.#endListeners) this.#work.add(key);
  }

  /** See `Transaction.stop`. */
  stop(error: unknown): void {
    this.#transaction.stop(error);
  }

  /** The signal ends the wait for the opening, and stops the work. Returns a function that undoes this call. */
  stopWith(signal: AbortSignal | undefined): (() => void) | undefined {
    return this.#follow(signal, () => this.stop(abortError(signal!, 'rejected')));
  }

  /** The signal ends the transaction, although its work may go on. */
  endWith(signal: AbortSignal | undefined): void {
    this.#follow(signal, () => this.#abandon(signal!.reason));
  }

  /** Ends the transaction when a grant of this process is released or lost. */
  endWithGrant({ ensureHeld, onEnd }: VerifiedGrant): void {
    if (!ensureHeld) return;
    let isChecking = false;
    // `ensureHeld` may itself end the grant, which calls `check` again. `isChecking` keeps the loss from being reported
    // twice.
    const check = (): void => {
      if (isChecking || this.#transaction.isCommitting) return;
      isChecking = true;
      try {
        ensureHeld();
        isChecking = false;
      } catch (error) {
        this.#abandon(error);
      }
    };
    this.#grantChecks.push(check);
    if (onEnd) this.onEnd(onEnd(check));
  }

  /** Calls `listener` once, when the transaction has given up its connection. `run` awaits its result. */
  onEnd(listener: () => unknown): void {
    if (this.#endListeners) this.#endListeners.push(listener);
    else listener();
  }

  #onKeepAlive(silentMs: number): void {
    if (silentMs < this.#transaction.plan.idleMs) return;
    this.onLongSilence?.();
    this.onLongSilence = undefined;
  }

  /** Interrupts the transaction, unless its commit was sent. The database then decides the outcome. */
  #abandon(error: unknown): void {
    if (!this.#transaction.isCommitting) this.#transaction.interrupt(error);
  }

  #follow(signal: AbortSignal | undefined, act: () => void): (() => void) | undefined {
    if (signal?.aborted) act();
    if (!signal || signal.aborted) return undefined;
    const unlink = onAbort(signal, act);
    this.onEnd(unlink);
    return unlink;
  }

  #onStop(error: unknown, isInterrupted: boolean): void {
    this.#stopped ??= { error };
    if (this.#connection?.answer && !this.#transaction.isCommitting) this.#cancelStatementSoon();
    this.#controller?.abort(error);
    if (isInterrupted) this.#end();
  }

  /**
   * Cancels the running statement, because a rollback would wait behind it. This uses a second connection, since not
   * every client can cancel a statement or close a connection.
   */
  #cancelStatementSoon(): void {
    const { clock } = this.#transaction.plan;
    const text = `select ${call('cancel_statement', this.answer!)}::text as answer`;
    const cancel = () => runStatements(this.#driver, clock, (query) => query(text)).catch(() => {});
    this.#keepStatement ??= clock.wakeAt(clock.now() + CANCEL_AFTER_MS, cancel, true);
  }

  #end(): unknown[] {
    const listeners = this.#endListeners ?? [];
    this.#endListeners = undefined;
    this.#work.end();
    return listeners.map((listener) => listener()).filter((result) => result instanceof Promise);
  }
}
