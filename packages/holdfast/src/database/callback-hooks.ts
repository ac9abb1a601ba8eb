/**
 * Hooks for the things a database client normally does around a transaction's callback, such as
 * setting an async context, flushing changes, and notifying subscribers.
 */

export interface CallbackHooks {
  /** Wraps every user callback, and sees the return value before it's awaited. */
  call?<T>(callback: () => T | PromiseLike<T>): T | PromiseLike<T>;
  /** Wraps a transaction's outermost callback, after the token check and before the commit. */
  around?<T>(callback: () => Promise<T>): Promise<T>;
  /** Runs after the connection and the locks are released, so it's free to call Holdfast again. */
  afterCommit?(): Promise<unknown>;
}

/**
 * Awaits every element if the callback returned an array of queries, which postgres.js allows. Many
 * clients don't send a query until it's awaited.
 */
export function awaitEach<T>(result: T | PromiseLike<T>): T | PromiseLike<T> {
  return Array.isArray(result) ? (Promise.all(result) as Promise<T>) : result;
}
