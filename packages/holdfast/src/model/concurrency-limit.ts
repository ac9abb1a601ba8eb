/** Limits how many tasks run at once. Additional tasks don't start until a slot is free. */
import { endOf } from '../base/abort.ts';
import { IN_ORDER, type QueueKey, RoundRobin } from '../base/collections/round-robin.ts';
import { abortError } from './errors.ts';

/** Registers `fail` to be called when a wait is cancelled. Returns a function that removes it. */
type OnCancel = (fail: (error: unknown) => void) => () => void;

export interface SlotOptions {
  /**
   * How many slots the task occupies while it runs. It only needs one free slot to start.
   * @default 1
   */
  readonly weight?: number;
  /** Waiting tasks with different keys are served round-robin. @default FIFO order */
  readonly key?: QueueKey;
}

/**
 * Cancels a wait when the caller's signal aborts. `caller.signal` is only read if the task has to
 * wait.
 */
export function cancelledBy(caller: { readonly signal?: AbortSignal | undefined }): OnCancel {
  return (fail) => {
    const { signal } = caller;
    if (!signal) return () => {};
    return endOf({ signal }).onEnd(() => fail(abortError(signal, 'rejected')));
  };
}

export class ConcurrencyLimit {
  /** The number of slots. A change takes effect on the next call to `enter` or `leave`. */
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

  /**
   * Runs the task in a slot. Rejects immediately if the signal aborts during the wait, but once the
   * task is running, it must check the signal itself.
   */
  async run<T>(task: () => Promise<T>, signal?: AbortSignal, key: QueueKey = IN_ORDER): Promise<T> {
    const place = this.enter(cancelledBy({ signal }), { key });
    if (place) await place;
    try {
      return await task();
    } finally {
      this.leave();
    }
  }

  /**
   * Takes a slot, which you must free with `leave`. If all slots are in use, returns a promise that
   * resolves once you have one.
   */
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
