/**
 * One transaction on a borrowed connection. After a deadlock, InnoDB rolls back and goes on to run what the client has
 * queued. So statements are sent one at a time, and after each error the guard asks whether the transaction still exists.
 */

import { onAbort } from '../../base/abort.ts';
import { deferred } from '../../base/deferred.ts';
import type { HoldfastError } from '../../model/errors.ts';
import type { TransactionScope } from '../adapter/contract.ts';
import type { Transact } from '../orms/bridge.ts';
import { hasTriedToEnd } from '../orms/index.ts';
import type { Connection, Driver, Query, StatementGate } from './driver.ts';
import { databaseError, findErrorNumber } from './errors.ts';
import { checkStatements, controlError } from './statements.ts';

/** Applies to the next transaction only. Within a transaction, it fails with `IN_TRANSACTION`. */
const READ_COMMITTED = 'set transaction isolation level read committed';
const IN_TRANSACTION = 1568;
/** A paused client may stop between statements, within one, or while it reads a result. */
const IDLE_LIMITS = ['wait_timeout', 'net_read_timeout', 'net_write_timeout'];
const SETTINGS = [...IDLE_LIMITS, 'innodb_lock_wait_timeout', 'autocommit'];
const SAVE = SETTINGS.map((name) => `@holdfast_${name} = @@session.${name}`).join();
const RESTORE = `set ${SETTINGS.map((name) => `${name} = @holdfast_${name}`)}`;
const LIBRARY_CONTROL = /^(begin|start transaction|commit|rollback);?$/i;

export interface Database {
  readonly driver: Driver;
  readonly hasBackslashEscapes: boolean;
}

export class Transaction implements StatementGate {
  readonly #database: Database;
  readonly #connection: Connection;
  readonly #scope: TransactionScope;
  readonly #lost = deferred<never>();
  #loss: HoldfastError | undefined;
  #isWorking = false;
  #isStatementRunning = false;
  #lastStatement: Promise<unknown> = Promise.resolve();
  #killing: Promise<unknown> | undefined;

  constructor(database: Database, connection: Connection, scope: TransactionScope) {
    this.#database = database;
    this.#connection = connection;
    this.#scope = scope;
  }

  async transact(body: Transact): Promise<void> {
    let outcome: Promise<void> | undefined;
    const transact: Transact = (tx, hooks) => {
      outcome = this.#transact(tx, () => body(tx, hooks));
      return outcome;
    };
    // Knex settles before the work has ended if the work calls `commit` or `rollback`.
    await this.#connection.wrap(this, transact).finally(() => outcome);
  }

  /** Sends a statement of the guard within the transaction. */
  readonly query: Query = (text) => this.run('', () => this.#connection.query(text));

  async run<T>(text: string, send: () => Promise<T>): Promise<T> {
    this.#scope.ensureOpen();
    checkStatements(text, this.#database.hasBackslashEscapes);
    const result = this.#lastStatement.then(() => this.#send(send));
    this.#lastStatement = result.catch(() => {});
    return await result;
  }

  /** Why the transaction has ended early, if it has. */
  get loss(): HoldfastError | undefined {
    return this.#loss;
  }

  isLibraryControl(text: string): boolean {
    return !this.#isWorking && LIBRARY_CONTROL.test(text);
  }

  lose(cause: unknown): void {
    this.#isWorking = false;
    this.#loss ??= databaseError(cause, 'MySQL has rolled the transaction back');
    this.#lost.promise.catch(() => {});
    this.#lost.reject(this.#loss);
  }

  async #send<T>(send: () => Promise<T>): Promise<T> {
    this.#ensureAlive();
    this.#isStatementRunning = true;
    try {
      return await send();
    } catch (error) {
      if (await isInTransaction(this.#connection.query)) throw error;
      this.lose(error);
      throw this.#loss;
    } finally {
      this.#isStatementRunning = false;
    }
  }

  #ensureAlive(): void {
    if (this.#loss) throw this.#loss;
    this.#scope.signal.throwIfAborted();
  }

  async #transact(tx: object, body: (tx: object) => Promise<void>): Promise<void> {
    const { query } = this.#connection;
    const id = this.#connection.id ?? Number((await query('select connection_id() as id'))[0]?.id);
    this.#ensureAlive();
    const unlink = onAbort(this.#scope.signal, () => this.#interrupt(id));
    // Turning `autocommit` on commits, so this must follow a confirmed end of the transaction.
    const restore = () => query(RESTORE);
    try {
      await query(openingSql(this.#scope));
      await query(READ_COMMITTED);
      this.#isWorking = true;
      await Promise.race([body(tx), this.#lost.promise]);
      await this.#lastStatement;
      this.#ensureAlive();
      if (hasTriedToEnd(tx)) throw controlError('commit or rollback');
      await query('commit and no chain no release');
      await restore().catch(this.#discard);
    } catch (error) {
      this.lose(error);
      if (this.#isStatementRunning) this.#interrupt(id);
      await this.#lastStatement;
      await this.#killing;
      await query('rollback and no chain no release').then(restore).catch(this.#discard);
      throw error;
    } finally {
      this.#isWorking = false;
      unlink();
    }
  }

  readonly #discard = async (): Promise<void> => {
    if (this.#connection.destroy) this.#connection.destroy();
    else await this.#connection.query('kill connection_id()').catch(() => {});
  };

  /** The server does not notice a closed socket while a statement runs, so a second connection must end the first. */
  #interrupt(id: number): void {
    if (this.#isWorking && !this.#isStatementRunning) return;
    this.#connection.destroy?.();
    const kill = async ({ query }: Connection): Promise<void> => {
      // A connection that was not destroyed may be back in the pool by now.
      if (!this.#connection.destroy && !this.#isStatementRunning) return;
      this.#killing ??= query(`kill ${id}`).catch(() => {});
      await this.#killing;
    };
    this.#database.driver.borrow(kill).catch(() => {});
  }
}

export function isInTransaction(query: Query): Promise<boolean> {
  return query(READ_COMMITTED).then(
    () => false,
    (error) => findErrorNumber(error) === IN_TRANSACTION,
  );
}

/** Without `autocommit`, the first statement begins the transaction, and no later one can commit by itself. */
function openingSql({ idleMs, waitMs }: TransactionScope): string {
  const toSeconds = (ms: number) => Math.max(1, Math.ceil(ms / 1_000));
  const idle = IDLE_LIMITS.map((name) => `${name} = ${toSeconds(idleMs)}`);
  return `set ${SAVE}, ${idle}, innodb_lock_wait_timeout = ${toSeconds(waitMs)}, autocommit = 0`;
}
