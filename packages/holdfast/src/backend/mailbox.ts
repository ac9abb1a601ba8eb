/** Collects what happens while the reader of a stream is busy. */
import { onAbort } from '../base/abort.ts';
import { HoldfastError } from '../model/errors.ts';

/** A reader that is this far behind starts again. */
const ITEMS_MAX = 100_000;

/** @beta */
export class Mailbox<T> {
  #items = new Set<T>();
  #failure: HoldfastError | undefined;
  #wake = (): void => {};

  /** What `take` would throw. */
  get failure(): HoldfastError | undefined {
    return this.#failure;
  }

  get isEmpty(): boolean {
    return this.#items.size === 0;
  }

  /** An item that is waiting already is not added again. */
  add(item: T): void {
    if (this.#failure) return;
    if (this.#items.add(item).size <= ITEMS_MAX) this.#wake();
    else this.fail(new HoldfastError('resource-exhausted', 'the reader is too far behind'));
  }

  fail(error: HoldfastError): void {
    this.#failure ??= error;
    this.#items.clear();
    this.#wake();
  }

  /** Returns the items that are waiting, and forgets them. */
  take(): T[] {
    if (this.#failure) throw this.#failure;
    const items = [...this.#items];
    this.#items = new Set();
    return items;
  }

  /** Waits until there is something to take. Returns false if `signal` has aborted. For one reader. */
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
