/** Refuses work that awaits. It would keep the file locked while other code of the process runs. */
import { isAsyncFunction, isPromise } from 'node:util/types';
import { type HoldfastError, invalidArgument } from '../../model/errors.ts';

/** The result of work on SQLite, which cannot be a promise. */
export type Synchronous<T> = T extends PromiseLike<unknown> ? never : T;

export function ensureNotAsync(callback: unknown): void {
  if (isAsyncFunction(callback)) throw asyncCallbackError();
}

/** Returns the result of work, unless it is a promise, or an array with one. */
export function forbidPromises<T>(result: T): T {
  const values: unknown[] = Array.isArray(result) ? result : [result];
  if (!values.some((value) => typeof Object(value).then === 'function')) return result;
  // The rest of the work fails at its next statement. Query builders are left alone, because `then` would start them.
  for (const promise of values.filter(isPromise)) promise.catch(() => {});
  throw asyncCallbackError();
}

function asyncCallbackError(): HoldfastError {
  return invalidArgument(
    'on SQLite, a callback that gets tx must be synchronous, because it locks the whole file: remove `async`, and return no promise. To await under a lock, use holdfast.locks.withLock, and call holdfast.withFence(grant, callback) in it',
  );
}
