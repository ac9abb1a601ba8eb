/** A watch that can be broken, and whose batches can be delayed. */

import type { HoldfastError } from '../../../holdfast/src/model/errors.ts';
import type { Header } from '../../src/kv/model/transaction.ts';
import type { Watch, WatchBatch } from '../../src/kv/model/watch/watch.ts';

export class FaultyWatch implements Watch {
  readonly created: Promise<Header>;
  readonly #inner: Watch;
  readonly #hold: () => Promise<void>;
  readonly #ended: (watch: FaultyWatch) => void;
  #cut: HoldfastError | undefined;

  /** Each batch waits for `hold`. `ended` is called when the watch is closed or broken. */
  constructor(inner: Watch, hold: () => Promise<void>, ended: (watch: FaultyWatch) => void) {
    this.#inner = inner;
    this.#hold = hold;
    this.#ended = ended;
    this.created = inner.created.then(async (header) => {
      await hold();
      if (this.#cut) throw this.#cut;
      return header;
    });
    this.created.catch(() => {});
  }

  /** Breaks the watch. Undelivered batches are lost, and the reader gets `error`. */
  cut(error: HoldfastError): void {
    this.#cut ??= error;
    this.#ended(this);
    void this.#inner.close();
  }

  requestProgress(): void {
    this.#inner.requestProgress();
  }

  async close(): Promise<void> {
    this.#ended(this);
    await this.#inner.close();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.close();
  }

  [Symbol.asyncIterator](): AsyncIterator<WatchBatch> {
    const batches = this.#inner[Symbol.asyncIterator]();
    return {
      next: async () => {
        if (this.#cut) throw this.#cut;
        const result = await batches.next();
        await this.#hold();
        if (this.#cut) throw this.#cut;
        return result;
      },
      return: async () => {
        await this.close();
        return { done: true, value: undefined };
      },
    };
  }
}
