/**
 * The SQLite adapter. A transaction locks the whole file, which covers every high-water mark. It
 * never awaits I/O or timers between `begin` and `commit`, so no other task on the event loop can
 * run into that lock.
 */
import type { Properties } from '../../backend/contract.ts';
import { onAbort } from '../../base/abort.ts';
import type { Store } from '../../jobs/store/contract.ts';
import type { Statement } from '../../jobs/store/statements.ts';
import { errorMessage, HoldfastError, invalidArgument } from '../../model/errors.ts';
import type { BuiltInAdapter } from '../adapter/built-in.ts';
import type { TransactionScope } from '../adapter/contract.ts';
import type { CallbackHooks } from '../callback-hooks.ts';
import type { Pin } from '../dialect.ts';
import { TABLES } from '../tables/layout.ts';
import { isBusy, isDatabase, SqliteConnection, type SqliteDatabase } from './connection.ts';
import { DefaultLocks } from './default-locks.ts';
import { Handle } from './handle.ts';
import { createTableSql, runStatement } from './job-statements.ts';
import { CREATE_TABLE, readText, saveText, TABLE } from './marks-table.ts';
import { OwnConnection } from './own-connection.ts';
import { sqliteStore } from './store.ts';
import { ensureNotAsync, forbidPromises } from './synchronous.ts';

export const SCHEMA: string = [CREATE_TABLE, ...TABLES.map(createTableSql)].join(';');

export class SqliteAdapter<D extends SqliteDatabase> implements BuiltInAdapter<D> {
  readonly name = 'sqlite';
  readonly pool: object;
  readonly poolSize = 1;
  readonly tracksChanges = false;
  readonly checkCallback: (callback: unknown) => void = ensureNotAsync;
  readonly canChangePin = true;
  readonly store: Store;
  readonly defaultBackend: DefaultLocks;
  readonly #connection: OwnConnection;
  readonly #open = new WeakMap<D, { connection: SqliteConnection; ensureOpen(): void }>();
  #isReadOnly = false;

  /** Without a `schema`, the adapter creates nothing. */
  constructor(database: D, schema?: string, { isServerless = false } = {}) {
    this.#connection = new OwnConnection(database, schema);
    this.defaultBackend = new DefaultLocks(this.#connection, isServerless);
    this.store = sqliteStore(this.#connection, (tx) => this.#join(tx));
    this.pool = database;
  }

  async transaction(
    body: (tx: D, hooks: CallbackHooks) => Promise<void>,
    scope: TransactionScope,
  ): Promise<void> {
    await this.#connection.pace.waitForTurn();
    scope.ensureOpen();
    // The caller retries, and by then the database will accept the default backend's tokens.
    if (this.defaultBackend.isPinning) throw busyError();
    const connection = this.#connection;
    const ensureOpen = (): void => {
      scope.ensureOpen();
      ensureTransaction(connection);
    };
    const handle = new Handle(connection.database as D, ensureOpen);
    this.#open.set(handle.tx, { connection, ensureOpen });
    unlessBusy(() => connection.begin());
    // Roll back as soon as the signal aborts, because the caller continues without waiting for
    // `body`.
    const unlink = onAbort(scope.signal, () => this.#reset(handle));
    try {
      await body(handle.tx, { call: (callback) => this.#call(handle, callback) });
      handle.endIterators();
      commit(connection);
    } finally {
      unlink();
      this.#reset(handle);
    }
  }

  async adopt(own: unknown): Promise<D> {
    const connection = unlessBusy(() => this.#lockWithin(own));
    this.#open.set(own as D, { connection, ensureOpen: () => ensureTransaction(connection) });
    return own as D;
  }

  async runOnTables(tx: D, statement: Statement): Promise<unknown> {
    return runStatement(this.#use(tx), statement);
  }

  lockMark(tx: D, key: string): Promise<string | undefined> {
    return this.readMark(tx, key);
  }

  async readMark(tx: D, key: string): Promise<string | undefined> {
    return readText(this.#use(tx), key);
  }

  async saveMark(tx: D, key: string, mark: string): Promise<void> {
    saveText(this.#use(tx), key, mark);
  }

  async listMarks(tx: D, after: string, limit: number): Promise<{ key: string; mark: string }[]> {
    const sql = `select key, mark from ${TABLE} where key > ? order by key limit ?`;
    const rows = this.#use(tx).query(sql, after, limit);
    return rows.map(([key, mark]) => ({ key: key!, mark: mark! }));
  }

  async deleteMark(tx: D, key: string): Promise<void> {
    this.#use(tx).run(`delete from ${TABLE} where key = ?`, key);
  }

  async rejectWrites(tx: D): Promise<void> {
    this.#use(tx).database.exec('pragma query_only = on');
    this.#isReadOnly = true;
  }

  async hasBackend(): Promise<boolean> {
    return this.defaultBackend.exists;
  }

  findPin(signal?: AbortSignal): Promise<Pin | undefined> {
    return this.defaultBackend.findPin(signal);
  }

  noteLocksOption(backendId: string, properties: Properties): Promise<void> {
    return this.defaultBackend.noteLocksOption(backendId, properties);
  }

  close(): void {
    this.defaultBackend.close();
    this.#connection.close();
  }

  #use(tx: D): SqliteConnection {
    const { connection, ensureOpen } = this.#open.get(tx)!;
    ensureOpen();
    return connection;
  }

  #join(tx: unknown): SqliteConnection {
    const isOwn = this.#open.get(tx as D)?.connection === this.#connection;
    return isOwn ? this.#use(tx as D) : this.#lockWithin(tx);
  }

  /**
   * Locks the file inside the application's own transaction. Throws `invalid-argument` if there's
   * no open transaction on the same file, and passes on driver errors.
   */
  #lockWithin(own: unknown): SqliteConnection {
    const connection = isDatabase(own) ? new SqliteConnection(own) : undefined;
    if (!connection?.isInTransaction || connection.findFile() !== this.#connection.findFile()) {
      throw invalidArgument(
        '`tx` must be a connection to the same SQLite file with an open transaction. Run `begin immediate` first.',
      );
    }
    // Force the lock with a no-op write. A deferred transaction doesn't lock until its first write,
    // and can't wait for the lock once it has read.
    connection.run(`delete from ${TABLE} where 0`);
    return connection;
  }

  #call<T>(handle: Handle<D>, callback: () => T): T {
    try {
      return forbidPromises(callback());
    } catch (error) {
      // Roll back right now. Otherwise, a rejected async callback would resume from its first
      // `await` while the transaction is still open.
      this.#reset(handle);
      throw error;
    }
  }

  /** Rolls back if the transaction is still open. */
  #reset(handle: Handle<D>): void {
    const connection = this.#connection;
    try {
      handle.endIterators();
      connection.end();
      if (this.#isReadOnly) connection.database.exec('pragma query_only = off');
      this.#isReadOnly = false;
    } catch {
      // An abort listener must not throw. If the connection is broken, the next `begin` will report
      // it.
    }
  }
}

function commit(connection: SqliteConnection): void {
  ensureTransaction(connection);
  try {
    connection.database.exec('commit');
  } catch (cause) {
    if (!connection.isInTransaction) throw cause;
    const text = `SQLite rejected the commit: ${errorMessage(cause)}`;
    throw new HoldfastError('invalid-argument', text, { cause });
  }
}

/** Runs `takeLock`, and throws `conflict` if another connection has the file locked. */
function unlessBusy<T>(takeLock: () => T): T {
  try {
    return takeLock();
  } catch (cause) {
    throw isBusy(cause) ? busyError(cause) : cause;
  }
}

function busyError(cause?: unknown): HoldfastError {
  const text = 'Another connection has locked the SQLite file. Retry the transaction.';
  return new HoldfastError('conflict', text, { cause });
}

function ensureTransaction({ isInTransaction }: SqliteConnection): void {
  if (isInTransaction) return;
  throw invalidArgument(
    'SQLite rolled back the transaction after a statement failed, as `insert or rollback` does. Let that error propagate instead of catching it.',
  );
}
