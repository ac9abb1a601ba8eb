/**
 * An async queue with a producer that never waits and a single consumer that iterates. The producer
 * is responsible for limiting its size.
 *
 * After `end` or `fail`, the consumer still receives the queued items before its iteration finishes
 * or throws.
 */
import { type Deferred, deferred } from 'holdfast/internal';

export class AsyncQueue<T> implements AsyncIterable<T> {
  #items: (T | undefined)[] = [];
  #head = 0;
  /** Not computed from `#items`: an event for thousands of watches would load all their arrays into the CPU cache. */
  #size = 0;
  #waiter: Deferred<IteratorResult<T>> | undefined;
  /** The result of `next` after the last item; `undefined` while the queue is open. */
  #end: (() => Promise<IteratorResult<T>>) | undefined;

  get size(): number {
    return this.#size;
  }

  /** Whether the consumer waits for an item. */
  get isAwaited(): boolean {
    return this.#waiter !== undefined;
  }

  get closed(): boolean {
    return this.#end !== undefined;
  }

  /** Ignored after the end. */
  push(item: T): void {
    if (this.#end) return;
    if (this.#waiter) {
      const waiter = this.#waiter;
      this.#waiter = undefined;
      waiter.resolve({ done: false, value: item });
    } else this.#size = this.#items.push(item) - this.#head;
  }

  end(): void {
    this.#close(() => Promise.resolve({ done: true, value: undefined }));
  }

  fail(error: unknown): void {
    this.#close(() => Promise.reject(error));
  }

  /** Drops all queued items. */
  clear(): void {
    this.#items = [];
    this.#head = 0;
    this.#size = 0;
  }

  /** Takes the first queued item without waiting. Returns `undefined` if there is none. */
  shift(): T | undefined {
    if (this.size === 0) return undefined;
    const item = this.#items[this.#head];
    this.#items[this.#head++] = undefined;
    this.#size--;
    if (this.#head > 1_024 && this.#head * 2 > this.#items.length) {
      this.#items = this.#items.slice(this.#head);
      this.#head = 0;
    } else if (this.#head === this.#items.length) this.clear();
    return item;
  }

  next(): Promise<IteratorResult<T>> {
    if (this.size > 0) return Promise.resolve({ done: false, value: this.shift()! });
    if (this.#end) return this.#end();
    if (this.#waiter) return Promise.reject(new Error('a queue has one consumer at a time'));
    this.#waiter = deferred();
    return this.#waiter.promise;
  }

  [Symbol.asyncIterator](): AsyncIterator<T> {
    return {
      next: () => this.next(),
      return: async () => {
        this.end();
        this.clear();
        return { done: true, value: undefined };
      },
    };
  }

  #close(end: () => Promise<IteratorResult<T>>): void {
    if (this.#end) return;
    this.#end = end;
    const waiter = this.#waiter;
    this.#waiter = undefined;
    if (waiter) end().then(waiter.resolve, waiter.reject);
  }
}
