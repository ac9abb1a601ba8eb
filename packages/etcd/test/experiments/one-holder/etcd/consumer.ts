/** Records every change that a watch reports, and resumes the watch after each failure. */

import { text, utf8 } from '../../../../../holdfast/src/base/bytes.ts';
import { HoldfastError } from '../../../../../holdfast/src/model/errors.ts';
import type { Kv } from '../../../../src/kv/contract.ts';
import { prefixRange } from '../../../../src/kv/model/range.ts';

export class Consumer {
  readonly events: string[] = [];
  resumes = 0;
  #next: number;
  #stopped = false;
  #close: () => Promise<void> = async () => {};
  readonly #done: Promise<void>;

  constructor(kv: Kv, from: number) {
    this.#next = from;
    this.#done = this.#run(kv);
    // `stop` reports the error later. Until then, keep it from crashing the process as an unhandled
    // rejection.
    this.#done.catch(() => {});
  }

  get revision(): number {
    return this.#next - 1;
  }

  async stop(): Promise<void> {
    this.#stopped = true;
    await this.#close();
    await this.#done;
  }

  async #run(kv: Kv): Promise<void> {
    while (!this.#stopped) {
      const watch = kv.watch({ ...prefixRange(utf8('')), startRevision: this.#next });
      watch.created.catch(() => {});
      this.#close = () => watch.close();
      try {
        for await (const { header, events: changes } of watch) {
          for (const { type, kv } of changes) {
            this.events.push(`${kv.modRevision} ${type} ${text(kv.key)}`);
          }
          this.#next = header.revision + 1;
        }
      } catch (error) {
        // If the experiment fails elsewhere, it closes its stores first.
        if (HoldfastError.is(error, 'closed')) return;
        if (!HoldfastError.is(error, 'unavailable')) throw error;
        this.resumes++;
      }
    }
  }
}
