/** Reads a watch in the background and records its batches, so that a test can wait for events. */

import { eventually, PATIENCE_MS, within } from '../../../../test/support/waiting.ts';
import { HoldfastError } from '../../../holdfast/src/model/errors.ts';
import type { Event, Watch, WatchBatch, WatchRequest } from '../../src/kv/model/watch/watch.ts';

export class WatchRecorder {
  readonly request: WatchRequest;
  readonly batches: WatchBatch[] = [];
  readonly #watch: Watch;
  readonly #done: Promise<void>;
  readonly #patienceMs: number;
  #ending: { readonly error: unknown } | 'end' | undefined;

  constructor(watch: Watch, request: WatchRequest, patienceMs: number = PATIENCE_MS) {
    this.request = request;
    this.#watch = watch;
    this.#patienceMs = patienceMs;
    this.#done = this.#pump();
  }

  get events(): readonly Event[] {
    return this.batches.flatMap((batch) => batch.events);
  }

  get ended(): boolean {
    return this.#ending !== undefined;
  }

  /** The error with which the watch has ended, if any. */
  get error(): unknown {
    return typeof this.#ending === 'object' ? this.#ending.error : undefined;
  }

  /** Resolves when the watch has been created. */
  created(): Promise<unknown> {
    return within(this.#watch.created, 'the watch to be created', this.#patienceMs);
  }

  /** Waits for the first `count` events. Throws if the watch ends before. */
  async take(count: number): Promise<readonly Event[]> {
    await this.until(() => this.events.length >= count, `${count} events`);
    return this.events.slice(0, count);
  }

  async until(condition: () => boolean, what: string): Promise<void> {
    await eventually(
      () => condition() || this.ended,
      `${what}; the watch has delivered ${this.events.length} events`,
      this.#patienceMs,
    );
    if (condition()) return;
    throw this.error ?? new Error(`the watch ended before ${what}`);
  }

  /** Waits until the watch ends, and returns its error. */
  async failure(): Promise<HoldfastError> {
    await within(this.#done, 'the watch to end with an error', this.#patienceMs);
    if (this.#ending === 'end') throw new Error('the watch ended without an error');
    if (HoldfastError.is(this.error)) return this.error;
    throw new Error(`the watch ended with ${String(this.error)}`);
  }

  /** Waits until the watch ends. Throws its error, if any. */
  async finished(): Promise<void> {
    await within(this.#done, 'the watch to end', this.#patienceMs);
    if (typeof this.#ending === 'object') throw this.#ending.error;
  }

  requestProgress(): void {
    this.#watch.requestProgress();
  }

  async close(): Promise<void> {
    await this.#watch.close();
    await within(this.#done, 'a closed watch to end', this.#patienceMs);
  }

  async #pump(): Promise<void> {
    try {
      for await (const batch of this.#watch) this.batches.push(batch);
      this.#ending = 'end';
    } catch (error) {
      this.#ending = { error };
    }
  }
}
