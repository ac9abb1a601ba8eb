/** The requests of a session that are in flight. Each can be failed before its response arrives. */
import type { Clock } from '../../base/clock.ts';
import { IN_ORDER, RoundRobin } from '../../base/collections/round-robin.ts';
import { type Indexed, UnorderedSet } from '../../base/collections/unordered-set.ts';
import { HoldfastError } from '../../model/errors.ts';
import type { Interruption } from '../limits.ts';

interface Request extends Indexed {
  readonly startedAtMs: number;
  readonly fail: (error: unknown) => void;
}

/** Above this number of requests in flight, slow answers may be caused by queueing. */
const FEW_REQUESTS = 32;

/**
 * The most calls in flight; others wait in this process. Thousands of them would time out in the queues of the
 * authority, and delay the renewals until the session is lost.
 */
export const IN_FLIGHT_MAX = 1_024;

export class Requests {
  readonly #clock: Clock;
  readonly #pending = new UnorderedSet<Request>();
  /** Calls that wait for room. */
  readonly #waiting = new RoundRobin<() => void>();
  /** The longest time that an answer took since `failOverdue`, while many requests were in flight. */
  #slowestMs = 0;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Calls `begin` when fewer than `IN_FLIGHT_MAX` requests are in flight, after the calls that came before. */
  runWithinLimit<T>(begin: () => Promise<T>, interruption?: Interruption): Promise<T> {
    if (this.#pending.size < IN_FLIGHT_MAX) return begin();
    const turn = new Promise<T>((resolve) => this.#waiting.add(IN_ORDER, () => resolve(begin())));
    return interruption ? interruption.race(turn) : turn;
  }

  #beginWaiting(): void {
    while (!this.#waiting.isEmpty && this.#pending.size < IN_FLIGHT_MAX) this.#waiting.next()!();
  }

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
          if (this.#pending.size > FEW_REQUESTS) {
            this.#slowestMs = Math.max(this.#slowestMs, this.#clock.now() - startedAtMs);
          }
          this.#pending.delete(request);
          resolve(value);
          this.#beginWaiting();
        },
        (error: unknown) => {
          // `failStartedBefore` has failed it already.
          if (!this.#pending.has(request)) return;
          this.#pending.delete(request);
          fail(error);
          this.#beginWaiting();
        },
      );
    });
  }

  /**
   * Fails the requests that have had no answer for `limitMs`. While the authority works through a long queue, the limit
   * rises to twice the time of its slowest answer. Otherwise retries would fill that queue until the authority answers
   * only abandoned requests.
   */
  failOverdue(limitMs: number, error: () => unknown): void {
    const untilMs = this.#clock.now() - Math.max(limitMs, 2 * this.#slowestMs);
    this.#slowestMs = 0;
    this.failStartedBefore(untilMs, error);
  }

  /** Fails the requests that started at `untilMs` or earlier. */
  failStartedBefore(untilMs: number, error: () => unknown): void {
    for (const request of this.#pending) {
      if (request.startedAtMs > untilMs) continue;
      this.#pending.delete(request);
      request.fail(error());
    }
    this.#beginWaiting();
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
