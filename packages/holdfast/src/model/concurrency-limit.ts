/** Limits how many tasks run at once. Additional tasks don't start until a slot is free. */
import { endOf } from '../base/abort.ts';
import { LinkedList } from '../base/collections/linked-list.ts';
import { abortError } from './errors.ts';

/** Registers `fail` to be called when a wait is cancelled. Returns a function that removes it. */
type OnCancel = (fail: (error: unknown) => void) => () => void;

export class ConcurrencyLimit {
  /** The number of slots. A change takes effect on the next call to `enter` or `leave`. */
  max: number;
  #running = 0;
  /** In FIFO order, the function that starts each waiting task. */
  readonly #waiting = new LinkedList<() => void>();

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
  async run<T>(task: () => Promise<T>, signal?: AbortSignal): Promise<T> {
    const place = this.enter(
      signal && ((fail) => endOf({ signal }).onEnd(() => fail(abortError(signal, 'rejected')))),
    );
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
  enter(onCancel?: OnCancel): Promise<void> | undefined {
    if (this.#running >= this.max) return this.#wait(onCancel);
    this.#running++;
    return undefined;
  }

  leave(): void {
    this.#running--;
    while (this.#running < this.max && this.#waiting.first) {
      const { first } = this.#waiting;
      this.#waiting.delete(first);
      first.value();
    }
  }

  #wait(onCancel: OnCancel | undefined): Promise<void> {
    return new Promise((resolve, reject) => {
      const link = this.#waiting.add(() => {
        this.#running++;
        removeListener?.();
        resolve();
      });
      const removeListener = onCancel?.((error) => {
        this.#waiting.delete(link);
        reject(error);
      });
    });
  }
}
