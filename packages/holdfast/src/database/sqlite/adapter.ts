/**
 * The adapter for SQLite. `begin immediate` locks the whole file, and with it every mark. SQLite's own wait for that lock
 * would block the event loop, so it is turned off, and a busy file is tried again later.
 */
import timers from 'node:timers/promises';
import { onAbort } from '../../base/abort.ts';
import { errorMessage, HoldfastError, invalidArgument } from '../../model/errors.ts';
import type { DatabaseAdapter, TransactionScope } from '../adapter/contract.ts';
import {
  Connection,
  isBusy,
  isDatabase,
  type SqliteDatabase,
  type Statement,
} from './connection.ts';
import { Handle } from './handle.ts';

/** These are read once, so that the fake timers of a test do not stop a transaction. */
const { setImmediate: nextTurn, setTimeout: pause } = timers;
const COMMIT_PAUSE_MS = 10;
/** A waiting commit keeps new readers out. */
const COMMIT_MS_MAX = 10_000;
const CREATE =
  'create table if not exists holdfast_marks (key text primary key, mark text not null) without rowid';

export class SqliteAdapter<D extends SqliteDatabase> implements DatabaseAdapter<D> {
  readonly name = 'sqlite';
  readonly pool: object;
  readonly poolSize = 1;
  readonly tracksChanges = false;
  readonly #connection: Connection;
  readonly #open = new WeakMap<D, { connection: Connection; ensureOpen(): void }>();
  #hasTable = false;
  #isReadOnly = false;

  constructor(connection: Connection, pool: object) {
    this.#connection = connection;
    this.pool = pool;
  }

  async transaction(body: (tx: D) => Promise<void>, scope: TransactionScope): Promise<void> {
    // In a new turn of the event loop, no other task is ready. So none meets the lock of work that awaits no I/O.
    await nextTurn();
    scope.ensureOpen();
    const connection = this.#connection;
    const ensureOpen = (): void => {
      scope.ensureOpen();
      ensureTransaction(connection);
    };
    const handle = new Handle(connection.database as D, ensureOpen);
    this.#open.set(handle.tx, { connection, ensureOpen });
    takeWriteLock(connection, 'begin immediate');
    // After an abort, the connection belongs to the next transaction at once.
    const unlink = onAbort(scope.signal, () => this.#reset(handle));
    try {
      if (!this.#hasTable) this.#createTable();
      await body(handle.tx);
      handle.endIterators();
      await this.#commit(scope);
      this.#hasTable = true;
    } finally {
      unlink();
      if (!scope.signal.aborted) this.#reset(handle);
    }
  }

  async adopt(own: unknown): Promise<D> {
    const connection = isDatabase(own) ? new Connection(own) : undefined;
    if (!connection?.isInTransaction || connection.findFile() !== this.#connection.findFile()) {
      throw invalidArgument(
        'tx: expected a connection to the guarded file, after its `begin immediate`',
      );
    }
    // A deferred transaction has no lock before its first write.
    takeWriteLock(connection, 'delete from holdfast_marks where 0');
    this.#open.set(own as D, { connection, ensureOpen: () => ensureTransaction(connection) });
    return own as D;
  }

  lockMark(tx: D, key: string): Promise<string | undefined> {
    return this.readMark(tx, key);
  }

  async readMark(tx: D, key: string): Promise<string | undefined> {
    return this.#prepare(tx, 'select mark from holdfast_marks where key = ?').all(key)[0]?.mark;
  }

  async saveMark(tx: D, key: string, mark: string): Promise<void> {
    this.#prepare(
      tx,
      'insert into holdfast_marks values (?, ?) on conflict (key) do update set mark = excluded.mark',
    ).run(key, mark);
  }

  async listMarks(tx: D, after: string, limit: number): Promise<{ key: string; mark: string }[]> {
    const list = this.#prepare(
      tx,
      'select key, mark from holdfast_marks where key > ? order by key limit ?',
    );
    return list.all(after, limit) as { key: string; mark: string }[];
  }

  async deleteMark(tx: D, key: string): Promise<void> {
    this.#prepare(tx, 'delete from holdfast_marks where key = ?').run(key);
  }

  async refuseWrites(tx: D): Promise<void> {
    tx.exec('pragma query_only = on');
    this.#isReadOnly = true;
  }

  #prepare(tx: D, sql: string): Statement {
    const { connection, ensureOpen } = this.#open.get(tx)!;
    ensureOpen();
    return connection.prepare(sql);
  }

  #createTable(): void {
    if (this.#connection.prepare('pragma journal_mode').all()[0]?.journal_mode === 'off') {
      throw new HoldfastError(
        'unsupported',
        'SQLite cannot roll back without a journal: set `pragma journal_mode = wal`',
      );
    }
    this.#connection.database.exec(CREATE);
  }

  /** Without a write-ahead log, a commit must wait for all readers. */
  async #commit({ signal, waitMs }: TransactionScope): Promise<void> {
    for (let leftMs = Math.min(waitMs, COMMIT_MS_MAX); ; leftMs -= COMMIT_PAUSE_MS) {
      signal.throwIfAborted();
      ensureTransaction(this.#connection);
      try {
        return void this.#connection.prepare('commit').run();
      } catch (cause) {
        if (!this.#connection.isInTransaction) throw cause;
        if (!isBusy(cause)) {
          throw new HoldfastError(
            'invalid-argument',
            `SQLite has refused the commit: ${errorMessage(cause)}`,
            { cause },
          );
        }
        const text =
          'readers have kept the transaction from committing: set `pragma journal_mode = wal`';
        if (leftMs <= 0) throw new HoldfastError('conflict', text, { cause });
      }
      await pause(COMMIT_PAUSE_MS);
    }
  }

  /** Rolls back, unless the transaction has ended. */
  #reset(handle: Handle<D>): void {
    const connection = this.#connection;
    try {
      handle.endIterators();
      if (connection.isInTransaction) connection.database.exec('rollback');
      if (this.#isReadOnly) connection.database.exec('pragma query_only = off');
      this.#isReadOnly = false;
    } catch {
      // The listener of a signal must not throw. The next `begin` reports a broken connection.
    }
  }
}

function takeWriteLock(connection: Connection, sql: string): void {
  try {
    connection.prepare(sql).run();
  } catch (cause) {
    if (!isBusy(cause)) throw cause;
    throw new HoldfastError(
      'conflict',
      'another connection writes to the file: try the transaction again',
      { cause },
    );
  }
}

function ensureTransaction({ isInTransaction }: Connection): void {
  if (isInTransaction) return;
  throw invalidArgument(
    'SQLite has rolled the transaction back after a failed statement, such as `insert or rollback`: do not catch that error',
  );
}
