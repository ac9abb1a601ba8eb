/** Lets the same callback run on every guard, including guards that reject async callbacks. */

/** Like `then`, but calls `next` synchronously if `value` isn't a promise. */
export function andThen<T, U>(
  value: T | PromiseLike<T>,
  next: (value: T) => U | PromiseLike<U>,
): U | PromiseLike<U> {
  return typeof Object(value).then === 'function'
    ? Promise.resolve(value).then(next)
    : next(value as T);
}
