/** Buffers a stream's events while its reader is busy. */
import { onAbort } from '../base/abort.ts';
import { HoldfastError } from '../model/errors.ts';

/** If a reader falls this far behind, its stream fails and it has to start over. */
const ITEMS_MAX = 100_000;

/** @beta */
export class Mailbox<T> {
  #items = new Set<T>();
  #failure: HoldfastError | undefined;
  #wake = (): void => {};

  /** The error that `take` would throw, if any. */
  get failure(): HoldfastError | undefined {
    return this.#failure;
  }

  get isEmpty(): boolean {
    return this.#items.size === 0;
  }

  /** Adds an item, unless it's already buffered. */
  add(item: T): void {
    if (this.#failure) return;
    if (this.#items.add(item).size <= ITEMS_MAX) this.#wake();
    else
      this.fail(
        new HoldfastError('resource-exhausted', "The stream's reader fell too far behind."),
      );
  }

  fail(error: HoldfastError): void {
    this.#failure ??= error;
    this.#items.clear();
    this.#wake();
  }

  /** Removes and returns all buffered items. */
  take(): T[] {
    if (this.#failure) throw this.#failure;
    const items = [...this.#items];
    this.#items = new Set();
    return items;
  }

  /**
   * Waits until there's something to take. Returns false if `signal` aborted. Only one reader may
   * wait at a time.
   */
  async wait(signal: AbortSignal): Promise<boolean> {
    if (this.#items.size === 0 && !this.#failure && !signal.aborted) {
      const woken = new Promise<void>((resolve) => {
        this.#wake = resolve;
      });
      await woken.then(onAbort(signal, this.#wake));
    }
    return !signal.aborted;
  }
}
