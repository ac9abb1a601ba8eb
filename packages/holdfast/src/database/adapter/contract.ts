/**
 * The contract for a database with transactions. An adapter stores texts under keys of up to 64 ASCII characters, in a
 * table beside the data. The library decides what the texts mean. Jobs, effects and `withIdempotencyKey` need a built-in database.
 */

/** @beta */
export interface DatabaseAdapter<Tx> {
  /** The kind of guard, for errors, reports and metrics. */
  readonly name: string;
  /** The object that owns the connections, such as the driver's pool. Guards with the same one share `poolSize`. */
  readonly pool: object;
  /** How many transactions can be open at once. Of two or more, the guards leave one free for nested calls. */
  readonly poolSize: number;
  /**
   * Begins a transaction, calls `body` once, and commits. Rolls back if `body` rejects. Resolves only after a durable commit.
   *
   * `Tx` must refuse whatever would end the transaction, such as `commit`, because nothing would fence the later writes.
   * If the connection is lost, the call rejects without waiting for `body`, so that hung work does not fill the pool.
   *
   * A failed commit has an unknown outcome, unless the adapter throws a `HoldfastError` that says otherwise.
   */
  transaction(body: (tx: Tx) => Promise<void>, scope: TransactionScope): Promise<unknown>;
  /**
   * Locks a key until the transaction ends, even if it has no text yet, and returns its text. In most databases, only a
   * write takes such a lock. Later reads must see all that was committed before, as they do at `read committed`.
   *
   * A database that cannot wait throws a `HoldfastError` with the code `conflict`, here or at its `begin`. The guard then
   * tries again.
   */
  lockMark(tx: Tx, key: string): Promise<string | null | undefined>;
  /** Stores the text of a key that this transaction has locked. */
  saveMark(tx: Tx, key: string, mark: string): Promise<unknown>;
  /** Returns the newest text of a key that is committed or that this transaction has saved, without a lock. */
  readMark(tx: Tx, key: string): Promise<string | null | undefined>;
  /**
   * Restarts the database's idle limit, so that work which awaits something slow keeps its transaction. It is not called
   * under a received grant, but possibly while a statement runs. Without it, the database is taken to have no
   * idle limit, and the guard itself ends silent work under a received grant.
   */
  keepAlive?(tx: Tx): Promise<unknown>;
  /** Surrounds the work of each call, also of a joined one: to set an async context, flush changes, or translate errors. */
  aroundCallback?<T>(tx: Tx, callback: () => Promise<T>): Promise<T>;
  /**
   * For `fence(grant, { tx })`: returns a `Tx` for the marks in a transaction that the application has begun. Throws
   * `invalid-argument` unless that is open, and its later reads will see what the previous holder has committed.
   */
  adopt?(transaction: unknown): Promise<Tx>;
  /** Makes the rest of the transaction read-only. Without it, the guard refuses the readers of a read-write lock. */
  rejectWrites?(tx: Tx): Promise<unknown>;
  /** For `markRetention`: returns the first `limit` rows whose key is above `after`, in the order of their keys. */
  listMarks?(
    tx: Tx,
    after: string,
    limit: number,
  ): Promise<readonly { readonly key: string; readonly mark: string }[]>;
  /** For `markRetention`: deletes a key that this transaction has locked. */
  deleteMark?(tx: Tx, key: string): Promise<unknown>;
}

/** @beta */
export interface TransactionScope {
  /**
   * Throws once `body` has settled. `Tx` must call it before each statement, because the work may go on after a rollback.
   * Such a statement would run outside the transaction, where nothing fences it.
   */
  ensureOpen(): void;
  /** Aborts when the guard gives up the transaction. The adapter must then stop its running statement in the database. */
  readonly signal: AbortSignal;
  /** The database should let no statement wait longer for a row lock. */
  readonly waitMs: number;
  /** The database should end a transaction that is silent for so long. Otherwise a paused process blocks the next holder. */
  readonly idleMs: number;
}
