/** Limits how many tasks run at once. Additional tasks don't start until a slot is free. */
import { endOf } from '../base/abort.ts';
import { LinkedList } from '../base/collections/linked-list.ts';
import { abortError } from './errors.ts';

/** Registers `fail` to be called when a wait is cancelled. Returns a function that removes it. */
type OnCancel = (fail: (error: unknown) => void) => () => void;

export function cancelledBy(signal: AbortSignal): OnCancel {
  return (fail) => endOf({ signal }).onEnd(() => fail(abortError(signal, 'rejected')));
}

export class ConcurrencyLimit {
  readonly #max: number;
  #running = 0;
  /** The functions that start the waiting tasks, by queue name. The first queue is served next. */
  readonly #queues = new Map<string, LinkedList<() => void>>();

  constructor(max: number) {
    this.#max = max;
  }

  get isIdle(): boolean {
    return this.#running === 0;
  }

  get isFull(): boolean {
    return this.#running >= this.#max;
  }

  /**
   * Runs the task in a slot. Rejects immediately if the signal aborts during the wait, but once the
   * task is running, it must check the signal itself.
   *
   * Waiting tasks start in FIFO order. If they name different queues, the queues take turns.
   */
  async run<T>(task: () => Promise<T>, signal?: AbortSignal, queue = ''): Promise<T> {
    const place = this.enter(signal && cancelledBy(signal), queue);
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
  enter(onCancel?: OnCancel, queue = ''): Promise<void> | undefined {
    if (this.isFull) return this.#wait(onCancel, queue);
    this.#running++;
    return undefined;
  }

  leave(): void {
    this.#running--;
    while (this.#running < this.#max && this.#queues.size > 0) this.#startNext();
  }

  #startNext(): void {
    const [name, queue] = this.#queues.entries().next().value!;
    const first = queue.first!;
    queue.delete(first);
    // Deleting the queue and adding it again moves it behind the others.
    this.#queues.delete(name);
    if (queue.first) this.#queues.set(name, queue);
    first.value();
  }

  #wait(onCancel: OnCancel | undefined, name: string): Promise<void> {
    const queue = this.#queues.get(name) ?? new LinkedList();
    this.#queues.set(name, queue);
    return new Promise((resolve, reject) => {
      const link = queue.add(() => {
        this.#running++;
        removeListener?.();
        resolve();
      });
      const removeListener = onCancel?.((error) => {
        if (queue.delete(link) && !queue.first) this.#queues.delete(name);
        reject(error);
      });
    });
  }
}
