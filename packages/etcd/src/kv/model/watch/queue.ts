/**
 * The reader's side of a watch. Holds the unread batches and records why the watch stopped.
 *
 * All of a kv's queues share one memory budget. When `offer` rejects a batch, the producer saves
 * its position and resumes from there after `onDrained`.
 */

import { HoldfastError } from 'holdfast';
import { abortError } from 'holdfast/backend';
import { type Deferred, deferred, onAbort } from 'holdfast/internal';
import { AsyncQueue } from '../../../base/queue.ts';
import type { Header } from '../transaction.ts';
import {
  type ListenableWatch,
  type Watch,
  type WatchBatch,
  type WatchListener,
  weighEvents,
} from './watch.ts';

/** The kv's side of a watch. */
export interface WatchProducer {
  /** The reader has taken all batches and waits for more. */
  onDrained(): void;
  /** The watch was closed or has failed. Called once. */
  onEnd(): void;
  requestProgress(): void;
}

const QUEUED_BYTES_MAX = 32 * 2 ** 20;

/** The memory of all events that wait for slow readers. A queue may not grow larger than the memory still free. */
export class QueueMemory {
  readonly bytesMax: number;
  usedBytes = 0;

  constructor(bytesMax: number = QUEUED_BYTES_MAX) {
    this.bytesMax = bytesMax;
  }
}

export class WatchQueue implements ListenableWatch {
  readonly created: Promise<Header>;
  readonly #producer: WatchProducer;
  readonly #memory: QueueMemory;
  readonly #batches = new AsyncQueue<WatchBatch>();
  #sizeBytes = 0;
  /** `undefined` after the watch was created or refused. */
  #created: Deferred<Header> | undefined;
  #listener: WatchListener | undefined;
  #error: HoldfastError | undefined;
  #removeAbortListener: (() => void) | undefined;

  constructor(producer: WatchProducer, memory: QueueMemory = new QueueMemory()) {
    const created = deferred<Header>();
    this.#memory = memory;
    this.#producer = producer;
    this.#created = created;
    this.created = created.promise;
    this.created.catch(() => {});
  }

  get hasEnded(): boolean {
    return this.#batches.closed;
  }

  get isEmpty(): boolean {
    return this.#batches.size === 0;
  }

  /** Whether the reader takes the next batch at once. */
  get isReady(): boolean {
    return this.isEmpty && (this.#listener ? !this.#listener.full : this.#batches.isAwaited);
  }

  /** The estimated memory of the queued events. */
  get sizeBytes(): number {
    return this.#sizeBytes;
  }

  /** Resolves `created`. Has no effect after the first call. */
  confirmCreated(header: Header): void {
    this.#created?.resolve(header);
    this.#created = undefined;
  }

  /** Like `push`, but returns false if the reader is not ready and there is no memory for the batch. */
  offer(batch: WatchBatch): boolean {
    const { isReady } = this;
    if (!isReady) {
      const { bytesMax, usedBytes } = this.#memory;
      if (this.#sizeBytes + weighEvents(batch.events) > bytesMax - usedBytes) return false;
    }
    this.#give(batch, isReady);
    return true;
  }

  /** Gives a batch to the reader, or queues it until the reader is ready. */
  push(batch: WatchBatch): void {
    this.#give(batch, this.isReady);
  }

  #give(batch: WatchBatch, isReady: boolean): void {
    if (this.hasEnded) return;
    if (isReady && this.#listener) {
      this.#notify(this.#listener, batch);
      return;
    }
    this.#batches.push(batch);
    // Empty if a waiting `next` took the batch.
    if (!this.isEmpty) this.#count(weighEvents(batch.events));
  }

  /** The reader still gets the queued batches, and then the error. */
  fail(error: HoldfastError): void {
    this.#end(error);
  }

  /** Fails the watch when the signal aborts. */
  failOnAbort(signal: AbortSignal | undefined): this {
    if (signal && !this.hasEnded) {
      const abort = (): void => this.fail(abortError(signal, 'rejected'));
      this.#removeAbortListener = onAbort(signal, abort);
    }
    return this;
  }

  requestProgress(): void {
    if (!this.hasEnded) this.#producer.requestProgress();
  }

  listen(listener: WatchListener): void {
    this.#listener = listener;
    this.resume();
  }

  resume(): void {
    for (let reader = this.#listener; reader && !reader.full; reader = this.#listener) {
      const batch = this.#take();
      if (batch) this.#notify(reader, batch);
      else if (!this.hasEnded) {
        this.#producer.onDrained();
        return;
      } else {
        this.#listener = undefined;
        if (this.#error) reader.onError(this.#error);
      }
    }
  }

  async close(): Promise<void> {
    this.#batches.clear();
    this.#count(-this.#sizeBytes);
    this.#listener = undefined;
    this.#end(undefined);
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  [Symbol.asyncIterator](): AsyncIterator<WatchBatch> {
    return {
      next: () => this.#next(),
      return: async () => {
        await this.close();
        return { done: true, value: undefined };
      },
    };
  }

  #next(): Promise<IteratorResult<WatchBatch>> {
    const batch = this.#take();
    if (batch) return Promise.resolve({ done: false, value: batch });
    const next = this.#batches.next();
    if (!this.hasEnded) this.#producer.onDrained();
    return next;
  }

  #take(): WatchBatch | undefined {
    const batch = this.#batches.shift();
    if (batch) this.#count(-weighEvents(batch.events));
    return batch;
  }

  #count(bytes: number): void {
    this.#sizeBytes += bytes;
    this.#memory.usedBytes += bytes;
  }

  /** If the listener throws, only its own watch fails, and neither the commit nor other watches. */
  #notify(listener: WatchListener, batch: WatchBatch): void {
    try {
      listener.onBatch(batch);
    } catch (error) {
      this.fail(HoldfastError.from(error, 'rejected'));
    }
  }

  #end(error: HoldfastError | undefined): void {
    if (this.hasEnded) return;
    this.#error = error;
    if (error) this.#batches.fail(error);
    else this.#batches.end();
    this.#created?.reject(error ?? new HoldfastError('closed', 'The watch was closed.'));
    this.#created = undefined;
    this.#removeAbortListener?.();
    this.#producer.onEnd();
    this.resume();
  }
}

/** A watch that has failed with `error`, so that a refusal arrives like all other errors of a watch. */
export function refusedWatch(error: HoldfastError): Watch {
  const queue = new WatchQueue({ onDrained() {}, onEnd() {}, requestProgress() {} });
  queue.fail(error);
  return queue;
}
