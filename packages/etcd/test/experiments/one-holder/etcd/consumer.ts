/** Records every change that a watch reports. The watch has to survive every fault by itself. */

import { text, utf8 } from '../../../../../holdfast/src/base/bytes.ts';
import { HoldfastError } from '../../../../../holdfast/src/model/errors.ts';
import type { Kv } from '../../../../src/kv/contract.ts';
import { prefixRange } from '../../../../src/kv/range.ts';

export class Consumer {
  readonly events: string[] = [];
  /** The revision of the latest change that the watch has reported. */
  revision = 0;
  readonly #stopping = new AbortController();
  readonly #done: Promise<void>;

  constructor(kv: Kv, from: number) {
    this.#done = this.#run(kv, from);
    // `stop` reports the error later. Until then, keep it from crashing the process as an unhandled
    // rejection.
    this.#done.catch(() => {});
  }

  async stop(): Promise<void> {
    this.#stopping.abort();
    await this.#done.catch((error) => {
      if (!HoldfastError.is(error, 'cancelled')) throw error;
    });
  }

  async #run(kv: Kv, startRevision: number): Promise<void> {
    const request = { ...prefixRange(utf8('')), startRevision };
    for await (const { events } of kv.watch(request, this.#stopping.signal)) {
      for (const { type, kv: changed } of events) {
        this.events.push(`${changed.modRevision} ${type} ${text(changed.key)}`);
        this.revision = changed.modRevision;
      }
    }
  }
}
