/**
 * Sends transactions that need no revision of their own in batches. Transactions that arrive while a request
 * is open wait for its answer, at most 10 ms, and are then sent as one request.
 *
 * Transactions with common keys are sent in different requests. If a caller aborts, its outcome is `rejected`
 * before the request is sent and `unknown` after that. If the server refuses a batch because of one
 * transaction, nothing has changed, and each transaction is sent alone.
 */
import { onAbort } from '../../../base/abort.ts';
import type { Clock } from '../../../base/clock.ts';
import { abortError, type ErrorCode, HoldfastError } from '../../../model/errors.ts';
import type { TxnRequest, TxnResult } from '../../model/transaction.ts';
import { type Footprint, footprint, KeySet } from './footprint.ts';
import { NESTING_OPERATIONS } from './nested-txns.ts';

export interface SendOptions {
  readonly timeoutMs: number;
  readonly signal?: AbortSignal | undefined;
}

export interface TxnBatcherOptions {
  readonly clock: Clock;
  /** The server's limits for one request. */
  readonly operationsMax: number;
  readonly bytesMax: number;
  /** The time limit from the call to its answer. */
  readonly callTimeoutMs: number;
  readonly sendOne: (request: TxnRequest, options: SendOptions) => Promise<TxnResult>;
  readonly sendAll: (
    requests: readonly TxnRequest[],
    footprints: readonly Footprint[],
    options: SendOptions,
  ) => Promise<readonly TxnResult[]>;
}

interface Item {
  readonly request: TxnRequest;
  readonly signal: AbortSignal | undefined;
  readonly sinceMs: number;
  readonly resolve: (answer: TxnResult) => void;
  readonly reject: (error: unknown) => void;
  /** Removes the listener from the caller's signal. */
  removeListener: (() => void) | undefined;
  settled: boolean;
}

/** The transactions of one request. */
interface Batch {
  readonly items: Item[];
  readonly footprints: Footprint[];
  readonly keys: KeySet;
  bytes: number;
  operations: number;
}

/** While this many requests are open, the next transaction waits. */
const OPEN_REQUESTS_MAX = 1;
/** The longest time that a transaction waits for an open request. */
const WAIT_MS_MAX = 10;
/** A transaction tries to join at most this many batches, so that many conflicts do not cost quadratic time. */
const BATCHES_TRIED = 4;

/** Refusals of a batch that a single transaction can cause. */
const REFUSALS_OF_ONE: ReadonlySet<ErrorCode> = new Set([
  ...(['lease-not-found', 'key-not-found', 'compacted', 'future-revision'] as const),
  ...(['permission-denied', 'no-space', 'key-empty', 'duplicate-key'] as const),
  ...(['value-provided', 'lease-provided', 'invalid-argument'] as const),
  ...(['too-many-operations', 'request-too-large'] as const),
]);

export class TxnBatcher {
  readonly #options: TxnBatcherOptions;
  #waiting: Item[] = [];
  #openRequests = 0;
  /** An answer has arrived. At the end of this event-loop turn the waiting transactions are sent. */
  #isSendScheduled = false;
  #cancelWait: (() => void) | undefined;
  #closed: HoldfastError | undefined;

  constructor(options: TxnBatcherOptions) {
    this.#options = options;
  }

  submit(request: TxnRequest, signal: AbortSignal | undefined): Promise<TxnResult> {
    return new Promise((resolve, reject) => {
      const sinceMs = this.#options.clock.now();
      const item = {
        request,
        signal,
        sinceMs,
        resolve,
        reject,
        removeListener: undefined,
        settled: false,
      };
      if (this.#openRequests < OPEN_REQUESTS_MAX && !this.#isSendScheduled)
        void this.#sendOne(item);
      else this.#wait(item);
    });
  }

  /** Rejects the waiting transactions. Open requests end with the channel. */
  close(error: HoldfastError): void {
    this.#closed = error;
    this.#cancelWait?.();
    for (const item of this.#waiting.splice(0)) fail(item, error);
  }

  #wait(item: Item): void {
    this.#waiting.push(item);
    if (item.signal) this.#listen(item, item.signal);
    if (this.#isSendScheduled || this.#cancelWait) return;
    const { clock } = this.#options;
    this.#cancelWait = clock.wakeAt(item.sinceMs + WAIT_MS_MAX, () => this.#sendWaiting());
  }

  #listen(item: Item, signal: AbortSignal): void {
    item.removeListener = onAbort(signal, () => {
      const at = this.#waiting.indexOf(item);
      if (at >= 0) this.#waiting.splice(at, 1);
      fail(item, abortError(signal, at >= 0 ? 'rejected' : 'unknown'));
    });
  }

  /**
   * Sends at the end of the event-loop turn, because callers that got an answer often send their next
   * transaction in it.
   */
  #scheduleSend(): void {
    if (this.#isSendScheduled || this.#closed) return;
    this.#isSendScheduled = true;
    setImmediate(() => {
      this.#isSendScheduled = false;
      this.#sendWaiting();
    });
  }

  #sendWaiting(): void {
    this.#cancelWait?.();
    this.#cancelWait = undefined;
    const { operationsMax, bytesMax } = this.#options;
    const batches: Batch[] = [];
    for (const item of this.#waiting.splice(0)) {
      const own = footprint(item.request);
      const joined = batches
        .slice(-BATCHES_TRIED)
        .find((batch) => joinBatch(batch, own, operationsMax, bytesMax));
      const batch = joined ?? newBatch(own);
      if (!joined) batches.push(batch);
      batch.items.push(item);
      batch.footprints.push(own);
    }
    for (const batch of batches) {
      const [first] = batch.items;
      void (batch.items.length === 1 ? this.#sendOne(first!) : this.#sendAll(batch));
    }
  }

  async #sendOne(item: Item): Promise<void> {
    // From here on, the request listens to the signal itself.
    item.removeListener?.();
    this.#openRequests++;
    try {
      const options = { timeoutMs: this.#leftMs(item), signal: item.signal };
      succeed(item, await this.#options.sendOne(item.request, options));
    } catch (error) {
      fail(item, error);
    } finally {
      this.#openRequests--;
      if (this.#openRequests > 0 || this.#waiting.length > 0) this.#scheduleSend();
    }
  }

  async #sendAll({ items, footprints }: Batch): Promise<void> {
    this.#openRequests++;
    try {
      const requests = items.map(({ request }) => request);
      const options = { timeoutMs: this.#leftMs(items[0]!) };
      const answers = await this.#options.sendAll(requests, footprints, options);
      for (const [i, item] of items.entries()) succeed(item, answers[i]!);
    } catch (error) {
      this.#failed(items, error);
    } finally {
      this.#openRequests--;
      this.#scheduleSend();
    }
  }

  #failed(items: readonly Item[], error: unknown): void {
    const { code, outcome } = HoldfastError.from(error);
    const again = outcome === 'rejected' && REFUSALS_OF_ONE.has(code) && !this.#closed;
    for (const item of items) {
      if (!again) fail(item, error);
      else if (!item.settled) void this.#sendOne(item);
    }
  }

  /** The remaining time of a transaction. A batch uses the time of its first transaction, which has waited longest. */
  #leftMs({ sinceMs }: Item): number {
    const { clock, callTimeoutMs } = this.#options;
    return Math.max(1, callTimeoutMs - (clock.now() - sinceMs));
  }
}

function newBatch(own: Footprint): Batch {
  const keys = new KeySet();
  keys.add(own);
  return { items: [], footprints: [], keys, bytes: own.bytes, operations: own.operations };
}

/**
 * Adds a transaction to a batch. Returns false if the batch is full, or if a key conflicts. A full store
 * still accepts deletes, so transactions without puts do not join those with puts.
 */
function joinBatch(batch: Batch, own: Footprint, operationsMax: number, bytesMax: number): boolean {
  if ((own.put === undefined) !== (batch.footprints[0]?.put === undefined)) return false;
  const operations = Math.max(batch.operations, own.operations);
  const bytes = batch.bytes + own.bytes;
  if (NESTING_OPERATIONS + batch.items.length + 1 + operations > operationsMax) return false;
  if (bytes > bytesMax || !batch.keys.add(own)) return false;
  batch.bytes = bytes;
  batch.operations = operations;
  return true;
}

function succeed(item: Item, answer: TxnResult): void {
  if (item.settled) return;
  item.settled = true;
  item.removeListener?.();
  item.resolve(answer);
}

function fail(item: Item, error: unknown): void {
  if (item.settled) return;
  item.settled = true;
  item.removeListener?.();
  item.reject(error);
}
