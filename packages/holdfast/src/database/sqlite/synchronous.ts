/**
 * Rejects async callbacks, which would keep the file locked while other code in the process runs.
 */
import { isAsyncFunction, isPromise } from 'node:util/types';
import { type HoldfastError, invalidArgument } from '../../model/errors.ts';

/** A callback's return type on SQLite, which can't be a promise. */
export type Synchronous<T> = T extends PromiseLike<unknown> ? never : T;

export function ensureNotAsync(callback: unknown): void {
  if (isAsyncFunction(callback)) throw asyncCallbackError();
}

/** Returns a callback's result, or throws if it's a promise or an array that contains one. */
export function forbidPromises<T>(result: T): T {
  const values: unknown[] = Array.isArray(result) ? result : [result];
  if (!values.some((value) => typeof Object(value).then === 'function')) return result;
  // The callback will fail at its next statement, so suppress that rejection. Leave query builders
  // alone, because calling `then` would run them.
  for (const promise of values.filter(isPromise)) promise.catch(() => {});
  throw asyncCallbackError();
}

function asyncCallbackError(): HoldfastError {
  return invalidArgument(
    "On SQLite, a callback that gets tx must be synchronous, because its transaction locks the whole file. Remove `async` and don't return a promise. To await something while holding a lock, use holdfast.locks.withLock and call holdfast.withFence(grant, callback) inside it.",
  );
}
