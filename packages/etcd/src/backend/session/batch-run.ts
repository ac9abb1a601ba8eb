/**
 * Tracks the progress of a batch, which can take several requests. If a request fails, `apply`
 * throws, but the batch is only paused. Sending the same batch again resumes from that request,
 * which leaves all retry decisions to the client.
 */

import { HoldfastError } from 'holdfast';
import { abortError, type Result, withOutcome } from 'holdfast/backend';
import { onAbort } from 'holdfast/internal';
import { asTransient, isRetryable } from '../data/store.ts';

interface Caller {
  readonly signal: AbortSignal | undefined;
  readonly resolve: (results: readonly Result[]) => void;
  readonly reject: (error: unknown) => void;
}

export class BatchRun {
  /** How many writes have failed with an unknown outcome. Any of them could still reach etcd. */
  writesInDoubt = 0;
  /** Counts the writes that may have been applied. */
  #writes = 0;
  #callers: Caller[] = [];
  #results: readonly Result[] | undefined;
  #resume: (() => void) | undefined;
  #giveUp: ((error: unknown) => void) | undefined;

  get mayHaveWritten(): boolean {
    return this.#writes > 0;
  }

  /**
   * Waits for the batch's results on behalf of one `apply` call, and resumes the batch if it's
   * paused.
   */
  async join(signal: AbortSignal | undefined): Promise<readonly Result[]> {
    if (this.#results) return this.#results;
    let stopListening: (() => void) | undefined;
    try {
      return await new Promise((resolve, reject) => {
        const caller = { signal, resolve, reject };
        this.#callers.push(caller);
        stopListening =
          signal && onAbort(signal, () => this.#dismiss([caller], abortError(signal, 'unknown')));
        this.#resume?.();
      });
    } finally {
      stopListening?.();
    }
  }

  /**
   * Sends one of the batch's requests, and sends it again if the batch is paused and then resumed.
   * Only throws errors that a retry wouldn't fix.
   */
  async send<T>(
    request: (signal?: AbortSignal) => Promise<T>,
    effect: 'read' | 'write',
  ): Promise<T> {
    const writes = effect === 'write' ? 1 : 0;
    for (;;) {
      while (this.#callers.length === 0) {
        await new Promise<void>((resolve) => {
          this.#resume = resolve;
        });
      }
      const callers = this.#callers;
      this.#writes += writes;
      try {
        return await new Promise<T>((resolve, reject) => {
          this.#giveUp = reject;
          request(callers[0]!.signal).then(resolve, reject);
        });
      } catch (error) {
        const isGivenUp = callers !== this.#callers;
        const isRejected = !isGivenUp && HoldfastError.from(error).outcome === 'rejected';
        if (isRejected) this.#writes -= writes;
        if (!isGivenUp && !isRetryable(error)) throw error;
        if (!isRejected) this.writesInDoubt += writes;
        if (!isGivenUp) this.pause(asTransient(error));
      }
    }
  }

  /**
   * Stops counting the last write as possibly applied, because its response showed that it wasn't.
   */
  discountWrite(): void {
    this.#writes--;
  }

  finish(results: readonly Result[]): void {
    this.#results = results;
    for (const { resolve } of this.#callers.splice(0)) resolve(results);
  }

  /** Pauses the batch, and rejects the `apply` calls that are waiting for it. */
  pause(error: unknown): void {
    this.#dismiss(this.#callers, error);
  }

  /**
   * Rejects these callers and abandons the request in flight. That request may be lost, so `send`
   * retries it for any callers that remain.
   */
  #dismiss(callers: readonly Caller[], error: unknown): void {
    for (const { reject } of callers)
      reject(withOutcome(error, this.mayHaveWritten ? 'unknown' : 'rejected'));
    this.#callers = this.#callers.filter((caller) => !callers.includes(caller));
    this.#giveUp?.(error);
  }
}
