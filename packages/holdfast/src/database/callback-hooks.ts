/** What a client does around the work in its own transactions: it sets an async context, flushes, and calls subscribers. */

export interface CallbackHooks {
  /** Calls each callback of the user, and sees its result before that is awaited. */
  call?<T>(callback: () => T | PromiseLike<T>): T | PromiseLike<T>;
  /** Surrounds the first work of a transaction, after the guard has fenced and before it commits. */
  around?<T>(callback: () => Promise<T>): Promise<T>;
  /** Runs when the call has given up its connection and its locks, so it can call the guard again. */
  afterCommit?(): Promise<unknown>;
}

/** Work may return an array of queries, as with postgres.js. Many clients send a query only when it is awaited. */
export function awaitEach<T>(result: T | PromiseLike<T>): T | PromiseLike<T> {
  return Array.isArray(result) ? (Promise.all(result) as Promise<T>) : result;
}
