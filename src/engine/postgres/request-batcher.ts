/**
 * Sends requests in batches. Requests that arrive while a batch is in progress are sent together in the next
 * one.
 *
 * There is one batch of writes at a time, because the row lock in the database would serialize them anyway.
 * Reads have a few batches at a time. If a batch takes long, the next one is sent without waiting, because
 * the connection may be dead.
 *
 * Invariant: a write is sent again only if the database rolled it back, did not get to it, or never received it. If a write may
 * have been applied, its outcome is `unknown`, and the caller must check. A request that was aborted between
 * two attempts is not sent again.
 */
import { setImmediate as nextTurn } from 'node:timers/promises';
import { onAbort } from '../../base/abort.ts';
import { type Clock, sleep } from '../../base/clock.ts';
import { type Deferred, deferred } from '../../base/deferred.ts';
import type { Random } from '../../base/random.ts';
import { abortError, HoldfastError } from '../../model/errors.ts';
import type { Json } from './encode.ts';
import type { Answer, Exchange } from './exchange.ts';
import { ExchangeError } from './faults.ts';

export interface Reply<T> {
  readonly head: Answer;
  readonly answer: T;
}

export interface RequestBatcherOptions {
  readonly exchange: Exchange;
  readonly clock: Clock;
  readonly random: Random;
  readonly callTimeoutMs: number;
  readonly procedure: 'apply' | 'read';
  /** The most batches at a time. */
  readonly concurrency: number;
}

export interface SubmitOptions {
  readonly signal?: AbortSignal | undefined;
  readonly bytes?: number;
  /** See `AskOptions`. */
  readonly blind?: boolean;
  /** The request is sent ahead of the queued ones. */
  readonly isUrgent?: boolean;
}

interface Item {
  readonly json: Json;
  readonly blind: boolean;
  readonly bytes: number;
  readonly isUrgent: boolean;
  readonly deadlineMs: number;
  settle(result: Reply<unknown> | HoldfastError): void;
  /** The request is a write that was sent, and may have been applied. */
  mayBeApplied: boolean;
  settled: boolean;
}

const ITEMS_MAX = 128;
const BYTES_MAX = 4 * 2 ** 20;
const BACKOFF_MS = 20;
const BACKOFF_MS_MAX = 500;
/** After a batch has taken this long, the next one is sent without waiting for it. */
const SLOW_MS = 1_000;

export class RequestBatcher {
  readonly #options: RequestBatcherOptions;
  #queue: Item[] = [];
  readonly #open = new Set<Item>();
  #running = 0;
  #slow = 0;
  #closed: HoldfastError | undefined;
  #cancelTimer: (() => void) | undefined;
  #idle: Deferred<void> | undefined;
  readonly #closing = new AbortController();

  constructor(options: RequestBatcherOptions) {
    this.#options = options;
  }

  submit<T>(json: Json, options: SubmitOptions = {}): Promise<Reply<T>> {
    const { signal, bytes = 0, blind = false, isUrgent = false } = options;
    return new Promise((resolve, reject) => {
      if (this.#closed) return reject(this.#closed);
      if (signal?.aborted) return reject(abortError(signal, 'rejected'));
      const forget =
        signal && onAbort(signal, () => item.settle(abortError(signal, outcomeOf(item))));
      const item: Item = {
        json,
        blind,
        bytes,
        isUrgent,
        mayBeApplied: false,
        settled: false,
        deadlineMs: this.#options.clock.now() + this.#options.callTimeoutMs,
        settle: (result) => {
          if (item.settled) return;
          item.settled = true;
          this.#open.delete(item);
          if (this.#open.size === 0) this.#disarmTimer();
          forget?.();
          if (result instanceof HoldfastError) reject(result);
          else resolve(result as Reply<T>);
        },
      };
      this.#open.add(item);
      this.#queue.push(item);
      this.#armTimer();
      this.#start();
    });
  }

  /** Fails all requests, including later ones, and aborts the batches in progress. */
  close(error: HoldfastError): void {
    if (this.#closed) return;
    this.#closed = error;
    for (const item of [...this.#open]) item.settle(endOf(item, error.code, error.message));
    this.#closing.abort();
  }

  /** Resolves when no batch is in progress. */
  settled(): Promise<void> {
    if (this.#running === 0) return Promise.resolve();
    this.#idle ??= deferred();
    return this.#idle.promise;
  }

  #start(): void {
    const limit = this.#options.concurrency + Math.min(this.#slow, 1);
    if (this.#running >= limit || this.#queue.length === 0) return;
    this.#running++;
    void this.#run();
  }

  async #run(): Promise<void> {
    for (;;) {
      // Callers that just got an answer often send their next request in this event-loop turn, so the batch
      // waits until the turn ends.
      await nextTurn();
      const batch = this.#take();
      if (batch.length === 0) break;
      await this.#watchTime(this.#deliver(batch));
    }
    this.#running--;
    if (this.#running === 0) this.#idle?.resolve();
    this.#start();
  }

  /** Allows another batch if this one takes long. */
  async #watchTime(delivery: Promise<void>): Promise<void> {
    const { clock } = this.#options;
    let slow = 0;
    const cancel = clock.wakeAt(clock.now() + SLOW_MS, () => {
      slow = 1;
      this.#slow++;
      this.#start();
    });
    await delivery;
    cancel();
    this.#slow -= slow;
  }

  #take(): readonly Item[] {
    this.#queue = urgentFirst(this.#queue.filter((item) => !item.settled));
    const [first] = this.#queue;
    let bytes = 0;
    let count = 0;
    for (const item of this.#queue) {
      bytes += item.bytes;
      const full = count >= ITEMS_MAX || bytes > BYTES_MAX;
      if (count > 0 && (full || item.blind !== first!.blind)) break;
      count++;
    }
    return this.#queue.splice(0, count);
  }

  async #deliver(items: readonly Item[]): Promise<void> {
    const { random, clock } = this.#options;
    for (let backoffMs = BACKOFF_MS; ; backoffMs = Math.min(backoffMs * 2, BACKOFF_MS_MAX)) {
      // A settled request may have been reported as `rejected`, so it must not be sent again.
      const batch = items.filter((item) => !item.settled);
      if (batch.length === 0) return;
      try {
        const answer = await this.#send(batch);
        for (const [i, own] of answer.a.entries()) batch[i]!.settle({ head: answer, answer: own });
        const rest = batch.slice(answer.a.length);
        for (const item of rest) item.mayBeApplied = false;
        this.#queue.unshift(...rest);
        return;
      } catch (error) {
        if (!this.#maySendAgain(batch, error)) return await this.#failed(batch, error);
      }
      await sleep(clock, backoffMs * (0.5 + random.next()), this.#closing.signal).catch(() => {});
    }
  }

  async #send(batch: readonly Item[]): Promise<Answer> {
    const { exchange, procedure } = this.#options;
    const items = batch.map((item) => item.json);
    const { blind } = batch[0]!;
    for (const item of batch) item.mayBeApplied = procedure === 'apply';
    try {
      return await exchange.ask(procedure, { items }, { blind, signal: this.#closing.signal });
    } catch (error) {
      const surelyNot = error instanceof ExchangeError && !error.fault.mayBeApplied;
      if (surelyNot) for (const item of batch) item.mayBeApplied = false;
      throw error;
    }
  }

  #maySendAgain([first]: readonly Item[], error: unknown): boolean {
    return (
      error instanceof ExchangeError &&
      error.fault.canRetry &&
      !first!.mayBeApplied &&
      !this.#closed
    );
  }

  async #failed(batch: readonly Item[], error: unknown): Promise<void> {
    const { mayBeApplied } = batch[0]!;
    const isRefusal =
      error instanceof ExchangeError && error.fault.code === 'internal' && !mayBeApplied;
    if (isRefusal && batch.length > 1) {
      // One request has caused the refusal. The others must not fail with it.
      for (const item of batch) await this.#deliver([item]);
      return;
    }
    const reported =
      error instanceof ExchangeError
        ? error.report(mayBeApplied)
        : HoldfastError.from(error, 'unknown');
    for (const item of batch) item.settle(reported);
  }

  /** Sets the timer for the oldest request. All requests have the same time limit, so it times out first. */
  #armTimer(): void {
    if (this.#cancelTimer) return;
    const [first] = this.#open;
    if (!first) return;
    this.#cancelTimer = this.#options.clock.wakeAt(first.deadlineMs, () => {
      this.#cancelTimer = undefined;
      const now = this.#options.clock.now();
      for (const item of [...this.#open]) {
        if (item.deadlineMs > now) break;
        item.settle(endOf(item, 'deadline-exceeded', 'the database did not answer in time'));
      }
      this.#armTimer();
    });
  }

  /** Cancels the timer, so that an idle engine does not keep the process running. */
  #disarmTimer(): void {
    this.#cancelTimer?.();
    this.#cancelTimer = undefined;
  }
}

function urgentFirst(items: Item[]): Item[] {
  return items.sort((a, b) => Number(b.isUrgent) - Number(a.isUrgent));
}

function outcomeOf(item: Item): 'rejected' | 'unknown' {
  return item.mayBeApplied ? 'unknown' : 'rejected';
}

function endOf(item: Item, code: HoldfastError['code'], message: string): HoldfastError {
  return new HoldfastError(code, message, { outcome: outcomeOf(item) });
}
