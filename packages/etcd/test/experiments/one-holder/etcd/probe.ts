/** Writes one key after another, to measure when a cluster accepts writes again after a fault. */
import { setTimeout as pause } from 'node:timers/promises';
import { utf8 } from '../../../../../holdfast/src/base/bytes.ts';
import { HoldfastError } from '../../../../../holdfast/src/model/errors.ts';
import type { Kv } from '../../../../src/kv/contract.ts';

const PAUSE_MS = 10;

export class Probe {
  readonly acknowledged: string[] = [];
  readonly errors: string[] = [];
  /** The start and end of the last acknowledged write. */
  #last = { beganAt: 0, acknowledgedAt: 0 };
  #stopped = false;
  readonly #done: Promise<void>;

  constructor(kv: Kv) {
    this.#done = this.#run(kv);
  }

  /**
   * Waits for a write that started after `at` to be acknowledged, and returns when that happened.
   * Only the latest write is remembered, so call this right at `at`.
   */
  async servedAfter(at: number, withinMs = 30_000): Promise<number> {
    const until = performance.now() + withinMs;
    while (performance.now() < until) {
      const { beganAt, acknowledgedAt } = this.#last;
      if (beganAt > at) return acknowledgedAt;
      await pause(PAUSE_MS);
    }
    throw new Error(`no write was acknowledged within ${withinMs / 1_000} s`);
  }

  async stop(): Promise<void> {
    this.#stopped = true;
    await this.#done;
  }

  async #run(kv: Kv): Promise<void> {
    for (let i = 0; !this.#stopped; i++) {
      const key = `probe/${i}`;
      const beganAt = performance.now();
      try {
        await kv.txn({ success: [{ type: 'put', key: utf8(key) }] });
        this.acknowledged.push(key);
        this.#last = { beganAt, acknowledgedAt: performance.now() };
      } catch (error) {
        if (!HoldfastError.is(error)) this.errors.push(String(error));
      }
      await pause(PAUSE_MS);
    }
  }
}
