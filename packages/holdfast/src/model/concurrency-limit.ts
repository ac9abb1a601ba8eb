/** Runs a bounded number of tasks at a time. The others wait, and have not begun yet. */
import { endOf } from '../base/abort.ts';
import { IN_ORDER, type QueueKey, RoundRobin } from '../base/collections/round-robin.ts';
import { abortError } from './errors.ts';

/** Registers `fail` to be called when a wait is cancelled. Returns a function that removes it. */
type OnCancel = (fail: (error: unknown) => void) => () => void;

export interface SlotOptions {
  /** A task needs one free slot to begin, and then counts as this many tasks. @default 1 */
  readonly weight?: number;
  /** Waiting tasks with different keys take turns. @default in order of arrival */
  readonly key?: QueueKey;
}

/** Cancels a wait when the caller's signal aborts. Reads the signal only if there is a wait. */
export function cancelledBy(caller: { readonly signal?: AbortSignal | undefined }): OnCancel {
  return (fail) => {
    const { signal } = caller;
    if (!signal) return () => {};
    return endOf({ signal }).onEnd(() => fail(abortError(signal, 'rejected')));
  };
}

export class ConcurrencyLimit {
  /** A change takes effect with the next call of `withFence` or `leave`. */
  max: number;
  #running = 0;
  /** Created lazily, because most limits are never reached. */
  #waiting: RoundRobin<() => void> | undefined;

  constructor(max: number) {
    this.max = max;
  }

  get isIdle(): boolean {
    return this.#running === 0;
  }

  /** Rejects immediately if the signal aborts while the task waits. A running task must check the signal itself. */
  async run<T>(task: () => Promise<T>, signal?: AbortSignal, key: QueueKey = IN_ORDER): Promise<T> {
    const place = this.enter(cancelledBy({ signal }), { key });
    if (place) await place;
    try {
      return await task();
    } finally {
      this.leave();
    }
  }

  /** Takes a slot. If none is free, returns a promise that resolves when a slot is taken. `leave` frees the slot. */
  enter(
    onCancel?: OnCancel,
    { weight = 1, key = IN_ORDER }: SlotOptions = {},
  ): Promise<void> | undefined {
    if (this.#running >= this.max) return this.#wait(onCancel, weight, key);
    this.#running += weight;
    return undefined;
  }

  leave(weight = 1): void {
    this.#running -= weight;
    while (this.#running < this.max && this.#waiting?.isEmpty === false) this.#waiting.next()!();
  }

  #wait(onCancel: OnCancel | undefined, weight: number, key: QueueKey): Promise<void> {
    this.#waiting ??= new RoundRobin();
    const waiting = this.#waiting;
    return new Promise((resolve, reject) => {
      const entry = waiting.add(key, () => {
        this.#running += weight;
        removeListener?.();
        resolve();
      });
      const removeListener = onCancel?.((error) => {
        waiting.drop(entry);
        reject(error);
      });
    });
  }
}
