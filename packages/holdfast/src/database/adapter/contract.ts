/** The public contract for adding fencing to any database that has transactions. */

/**
 * Connects Holdfast to a database that it doesn't support out of the box. An adapter stores
 * high-water marks in a key-value table next to your data. Keys are up to 64 ASCII characters, and
 * values are strings that only Holdfast needs to understand.
 *
 * Jobs, effects, and `withIdempotencyKey` aren't available with a custom adapter.
 * @beta
 */
export interface DatabaseAdapter<Tx> {
  /** The adapter's name, as shown in errors, reports, and metrics. */
  readonly name: string;
  /**
   * The object that owns the connections, such as the driver's pool. Holdfast instances that use
   * the same object share one `poolSize` budget.
   */
  readonly pool: object;
  /**
   * How many transactions can be open at once. Holdfast leaves two free for nested calls, but
   * always uses at least one.
   */
  readonly poolSize: number;
  /**
   * Begins a transaction, calls `body` once, and commits, or rolls back if `body` rejects. It must
   * not resolve until the commit is durable.
   *
   * Your `Tx` must reject anything that would end the transaction, such as `commit`, because later
   * writes wouldn't be fenced. If the connection is lost, reject without waiting for `body`, so
   * that hung callbacks don't exhaust the pool.
   *
   * Holdfast reports a failed commit as an unknown outcome, unless you throw a `HoldfastError` that
   * says otherwise.
   */
  transaction(body: (tx: Tx) => Promise<void>, scope: TransactionScope): Promise<unknown>;
  /**
   * Locks a key until the transaction ends, and returns its value. This has to work even if the key
   * doesn't exist yet, which takes a write in most databases. Later reads must see everything that
   * was committed before the lock was taken, as they do at `read committed`.
   *
   * If your database can't wait for a lock, throw a `HoldfastError` with the code `conflict`,
   * either here or when the transaction begins. Holdfast will retry.
   */
  lockMark(tx: Tx, key: string): Promise<string | null | undefined>;
  /** Saves the value for a key that this transaction has locked. */
  saveMark(tx: Tx, key: string, mark: string): Promise<unknown>;
  /**
   * Reads a key without locking it. Returns the value that this transaction saved, or else the
   * latest committed value.
   */
  readMark(tx: Tx, key: string): Promise<string | null | undefined>;
  /**
   * Resets the database's idle timer, so that a callback can await something slow without losing
   * its transaction. It may be called while a statement is running, and it's never called when the
   * grant came from another process.
   *
   * If you leave this out, Holdfast assumes that the database has no idle timeout. It then rolls
   * back idle transactions itself when their grant came from another process.
   */
  keepAlive?(tx: Tx): Promise<unknown>;
  /**
   * Wraps every callback, including nested calls that join the transaction. Use it to set an async
   * context, flush changes, or translate errors.
   */
  aroundCallback?<T>(tx: Tx, callback: () => Promise<T>): Promise<T>;
  /**
   * Adds support for `fence(grant, { tx })`. Given a transaction that the application started, it
   * returns a `Tx` for reading and writing high-water marks in it. Throw `invalid-argument` if the
   * transaction isn't open, or if its later reads might miss what the previous holder committed.
   */
  adopt?(transaction: unknown): Promise<Tx>;
  /**
   * Makes the rest of the transaction read-only. If you leave this out, Holdfast rejects callers
   * that hold a read-write lock for reading.
   */
  rejectWrites?(tx: Tx): Promise<unknown>;
  /**
   * Returns the first `limit` rows whose keys sort after `after`, in key order. Required for
   * `markRetention`.
   */
  listMarks?(
    tx: Tx,
    after: string,
    limit: number,
  ): Promise<readonly { readonly key: string; readonly mark: string }[]>;
  /** Deletes a key that this transaction has locked. Required for `markRetention`. */
  deleteMark?(tx: Tx, key: string): Promise<unknown>;
}

/** The checks and timeouts that an adapter has to apply to one transaction. @beta */
export interface TransactionScope {
  /**
   * Throws once `body` has settled. Your `Tx` must call this before every statement, because the
   * callback may keep running after a rollback. Its statements would then run outside the
   * transaction, where nothing fences them.
   */
  ensureOpen(): void;
  /**
   * Aborts when Holdfast abandons the transaction. The adapter must then cancel any statement
   * that's still running in the database.
   */
  readonly signal: AbortSignal;
  /** The longest that the database should let a statement wait for a row lock. */
  readonly waitMs: number;
  /**
   * How long the transaction can be idle before the database should roll it back. Without this
   * timeout, a paused process blocks the next holder.
   */
  readonly idleMs: number;
}
