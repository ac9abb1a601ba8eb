/** Lets one piece of work run on all guards, also on one that refuses work which returns a promise. */

/** Like `then`, but a value that is no promise is passed on at once, and no promise is made. */
export function andThen<T, U>(
  value: T | PromiseLike<T>,
  next: (value: T) => U | PromiseLike<U>,
): U | PromiseLike<U> {
  return typeof Object(value).then === 'function'
    ? Promise.resolve(value).then(next)
    : next(value as T);
}
