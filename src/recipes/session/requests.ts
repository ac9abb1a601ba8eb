/** The requests of a session that are in flight. Each can be failed before its response arrives. */
import { type Indexed, UnorderedSet } from '../../base/unordered-set.ts';
import { HoldfastError } from '../../model/errors.ts';

interface Request extends Indexed {
  readonly startedAtMs: number;
  readonly fail: (error: unknown) => void;
}

export class Requests {
  readonly #pending = new UnorderedSet<Request>();

  /**
   * Settles like `send`, or fails when `failStartedBefore` is called first. With `retry`, a failed request
   * settles like `retry` instead.
   */
  send<T>(
    send: () => Promise<T>,
    startedAtMs: number,
    retry?: (error: unknown) => Promise<T>,
  ): Promise<T> {
    return new Promise((resolve, reject) => {
      const fail = retry ? (error: unknown): void => resolve(retry(error)) : reject;
      const request: Request = { startedAtMs, fail, index: undefined };
      this.#pending.add(request);
      callAsync(send).then(
        (value) => {
          this.#pending.delete(request);
          resolve(value);
        },
        (error: unknown) => {
          // `failStartedBefore` has failed it already.
          if (!this.#pending.has(request)) return;
          this.#pending.delete(request);
          fail(error);
        },
      );
    });
  }

  /** Fails the requests that started at `untilMs` or earlier. */
  failStartedBefore(untilMs: number, error: () => unknown): void {
    for (const request of this.#pending) {
      if (request.startedAtMs > untilMs) continue;
      this.#pending.delete(request);
      request.fail(error());
    }
  }
}

/** The error for a request that was in flight when the session was lost. It may have been applied. */
export function lostInFlight(error: unknown): unknown {
  if (!HoldfastError.is(error, 'session-lost') || error.outcome === 'unknown') return error;
  const { message, details } = error;
  return new HoldfastError('session-lost', `${message}; a request was in flight`, {
    ...details,
    outcome: 'unknown',
  });
}

/** Converts a synchronous error into a rejection. */
function callAsync<T>(send: () => Promise<T>): Promise<T> {
  try {
    return send();
  } catch (error) {
    return Promise.reject(error);
  }
}
