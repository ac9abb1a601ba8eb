/** Lets the calls of this process wait for each other in memory, so that they do not fill the pool with waiters. */
import { abortable } from '../base/abort.ts';
import { abortAfter, type Clock } from '../base/clock.ts';
import { ConcurrencyLimit } from '../model/concurrency-limit.ts';
import { abortError } from '../model/errors.ts';
import { type Key, RunningWork, refuseDeadlock } from '../model/nesting.ts';

export interface WaitLimits {
  /** Default: no limit. */
  readonly waitMs?: number | undefined;
  readonly signal?: AbortSignal | undefined;
  timeoutError(): unknown;
}

export interface TurnRequest extends WaitLimits {
  readonly key: Key;
  /** The name of the lock or row, for messages. */
  readonly name: string;
  /** The lock that the call will ask for in its turn. Its holder may be waiting for this call, too. */
  readonly lock?: Key;
}

export interface Turn {
  /** Absent if the turn has begun at once. Errors: `deadlock`, and those of the request. */
  readonly ready: Promise<void> | undefined;
  /** The number of calls that were before this one. */
  readonly ahead: number;
  /** Gives up the turn or the wait for it, and can be called again. */
  end(): void;
}

let count = 0;

/** One call at a time for each key, in the order of arrival. */
export class Turns {
  readonly #clock: Clock;
  readonly #id = ++count;
  readonly #queues = new Map<Key, { readonly limit: ConcurrencyLimit; calls: number }>();

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** The deadlock detection takes `holder` for the owner of the turn. */
  take(request: TurnRequest, holder: RunningWork): Turn {
    const { key, name, lock } = request;
    const queue = this.#queues.get(key) ?? { limit: new ConcurrencyLimit(1), calls: 0 };
    this.#queues.set(key, queue);
    const turnKey = `turn ${this.#id} ${key}`;
    const { ready, leave } = takePlace(queue.limit);
    let hasEnded = false;
    const end = (): void => {
      if (hasEnded) return;
      hasEnded = true;
      holder.remove(turnKey);
      leave();
      if (--queue.calls === 0) this.#queues.delete(key);
    };
    const wait = async (turn: Promise<void>): Promise<void> => {
      const keys = () => (lock ? [lock, turnKey] : [turnKey]);
      await limitWait(this.#clock, request, (limit) =>
        refuseDeadlock(this.#clock, abortable(turn, limit), { name, keys }),
      );
      holder.add(turnKey);
    };
    if (!ready) holder.add(turnKey);
    return { ready: ready ? wait(ready) : undefined, ahead: queue.calls++, end };
  }

  /** Runs `work` in a turn, which ends when the work settles, or earlier with `endTurn`. */
  run<T>(request: TurnRequest, work: (endTurn: () => void) => Promise<T>): Promise<T> {
    const running = new RunningWork();
    return running.run([], async () => {
      const { ready, end } = this.take(request, running);
      try {
        if (ready) await ready;
        return await work(end);
      } finally {
        end();
      }
    });
  }
}

export interface Place {
  /** Resolves when the place is taken. Absent if one was free at once. */
  readonly ready: Promise<void> | undefined;
  isWaiting(): boolean;
  /** Gives up the place or the wait for it, and can be called again. */
  leave(): void;
}

export function takePlace(queue: ConcurrencyLimit): Place {
  let stopWaiting: ((reason: unknown) => void) | undefined;
  let hasLeft = false;
  const ready = queue.enter((fail) => {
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
  ready?.catch(() => {});
  return { ready, isWaiting: () => stopWaiting !== undefined, leave };
}

/** Gives `wait` a signal that aborts at the caller's limits, and turns that abort into the caller's error. */
export async function limitWait(
  clock: Clock,
  { waitMs, signal, timeoutError }: WaitLimits,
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
