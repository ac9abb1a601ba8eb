/** Lets the calls of this process wait for each other in memory, so that they do not fill the pool with waiters. */
import { abortable } from '../base/abort.ts';
import { abortAfter, type Clock } from '../base/clock.ts';
import { ConcurrencyLimit } from '../model/concurrency-limit.ts';
import { abortError } from '../model/errors.ts';
import { type Key, RunningWork, refuseDeadlock } from '../model/nesting.ts';

export interface Patience {
  /** Default: no limit. */
  readonly waitMs?: number | undefined;
  readonly signal?: AbortSignal | undefined;
  timeoutError(): unknown;
}

export interface TurnRequest extends Patience {
  readonly key: Key;
  /** For messages. */
  readonly name: string;
  /** The lock that the call will ask for in its turn. Its holder may be waiting for this call, too. */
  readonly lock?: Key;
}

let count = 0;

/** One call at a time for each key, in the order of arrival. */
export class Turns {
  readonly #clock: Clock;
  readonly #id = ++count;
  readonly #queues = new Map<Key, ConcurrencyLimit>();

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** The turn ends when `work` settles, or earlier with `endTurn`. Errors: `deadlock`, and those of the request. */
  async run<T>(request: TurnRequest, work: (endTurn: () => void) => Promise<T>): Promise<T> {
    const { key, name, lock } = request;
    const queue = this.#queues.get(key) ?? new ConcurrencyLimit(1);
    this.#queues.set(key, queue);
    const turnKey = `turn ${this.#id} ${key}`;
    const { turn, leave } = takePlace(queue);
    const running = new RunningWork();
    const endTurn = (): void => {
      running.end();
      leave();
      if (queue.isIdle && this.#queues.get(key) === queue) this.#queues.delete(key);
    };
    try {
      if (turn) {
        const wait = { name, keys: () => (lock ? [lock, turnKey] : [turnKey]) };
        await waitForTurn(this.#clock, request, (limit) =>
          refuseDeadlock(this.#clock, abortable(turn, limit), wait),
        );
      }
      return await running.run([turnKey], () => work(endTurn));
    } finally {
      endTurn();
    }
  }
}

/** `turn` is absent if a place was free. `leave` gives up the place or the wait for it, and can be called again. */
export function takePlace(queue: ConcurrencyLimit): {
  turn: Promise<void> | undefined;
  isWaiting(): boolean;
  leave(): void;
} {
  let stopWaiting: ((reason: unknown) => void) | undefined;
  let hasLeft = false;
  const turn = queue.enter((fail) => {
    stopWaiting = fail;
    return () => {
      stopWaiting = undefined;
    };
  });
  const leave = (): void => {
    if (hasLeft) return;
    hasLeft = true;
    if (stopWaiting) stopWaiting(undefined);
    else queue.leave();
  };
  // A wait that is given up rejects, and may have no listener any more.
  turn?.catch(() => {});
  return { turn, isWaiting: () => stopWaiting !== undefined, leave };
}

/** Gives `wait` a signal that aborts when the caller's patience ends. */
export async function waitForTurn(
  clock: Clock,
  { waitMs, signal, timeoutError }: Patience,
  wait: (limit: AbortSignal | undefined) => Promise<unknown>,
): Promise<void> {
  const limit = waitMs === undefined ? undefined : abortAfter(clock, waitMs, undefined, signal);
  try {
    await wait(limit?.signal ?? signal);
  } catch (error) {
    if (signal?.aborted) throw abortError(signal, 'rejected');
    throw limit?.signal.aborted ? timeoutError() : error;
  } finally {
    limit?.unlink();
  }
}
