/** Wraps the etcd client, and aborts pending work when a new epoch starts. */

import { type ErrorCode, HoldfastError } from 'holdfast';
import { backendClosed, isTransient } from 'holdfast/backend';
import { linkAbort } from 'holdfast/internal';
import type { Kv, TxnOptions } from '../../kv/contract.ts';
import type {
  Header,
  KeyValue,
  OperationResult,
  RangeRequest,
  TxnRequest,
  TxnResult,
} from '../../kv/transaction.ts';
import type { WatchBatch, WatchRequest } from '../../kv/watch.ts';

/** A function that sends a transaction. Whoever creates it decides on timeouts and retries. */
export type Txn = (request: TxnRequest) => Promise<TxnResult>;

export interface Found {
  readonly header: Header;
  readonly kvs: readonly KeyValue[];
  readonly more: boolean;
}

/** Stays under etcd's default limit of 128 operations per transaction. */
const KEYS_PER_TXN = 100;
/** The errors that a read or a watch can recover from by starting over at the current revision. */
const OUTDATED: ReadonlySet<ErrorCode> = new Set(['compacted', 'future-revision']);

export class Store {
  readonly kv: Kv;
  #epochNumber: number | undefined;
  #epoch = new AbortController();

  constructor(kv: Kv) {
    this.kv = kv;
  }

  /** The highest epoch number that we've seen in a response. */
  get epochNumber(): number {
    return this.#epochNumber ?? 0;
  }

  /** Aborts when a response shows a newer epoch, or when the store closes. */
  get signal(): AbortSignal {
    return this.#epoch.signal;
  }

  observe({ epochNumber }: Header): void {
    this.#epochNumber ??= epochNumber;
    if (epochNumber <= this.#epochNumber || this.signal.aborted) return;
    const ended = this.#epoch;
    this.#epochNumber = epochNumber;
    this.#epoch = new AbortController();
    ended.abort(newEpoch());
  }

  async txn(request: TxnRequest, options?: TxnOptions): Promise<TxnResult> {
    this.signal.throwIfAborted();
    const response = await this.kv.txn(request, options);
    this.observe(response.header);
    return response;
  }

  /**
   * Returns a function for a series of related reads. It throws if the epoch changes between them.
   */
  reader(signal: AbortSignal | undefined): Txn {
    let epochNumber: number | undefined;
    return async (request) => {
      const response = await this.txn(request, { signal }).catch((error) =>
        Promise.reject(asTransient(error)),
      );
      epochNumber ??= response.header.epochNumber;
      if (response.header.epochNumber !== epochNumber) throw newEpoch();
      return response;
    };
  }

  /**
   * Watches keys within one epoch. Yields an empty batch once the watch is established, and then
   * each change. The iteration only ends by throwing.
   */
  async *watch(
    request: WatchRequest,
    epochNumber: number,
    signal: AbortSignal,
  ): AsyncGenerator<WatchBatch> {
    const stop = linkAbort(signal, this.signal);
    try {
      for await (const batch of this.kv.watch(request, stop.signal)) {
        this.observe(batch.header);
        if (this.epochNumber !== epochNumber) throw newEpoch();
        yield batch;
      }
    } catch (error) {
      throw asTransient(error);
    } finally {
      stop.unlink();
    }
  }

  close(): Promise<void> {
    this.#epoch.abort(backendClosed());
    return this.kv.close();
  }
}

/** Reads several ranges at one revision. */
export async function read(txn: Txn, ...ranges: readonly RangeRequest[]): Promise<Found> {
  const { header, results } = await txn({
    success: ranges.map((range) => ({ type: 'range', ...range })),
  });
  return foundIn(header, results);
}

export function foundIn(header: Header, results: readonly OperationResult[]): Found {
  const ranges = results.filter((result) => result.type === 'range');
  return { header, kvs: ranges.flatMap(({ kvs }) => kvs), more: ranges.some(({ more }) => more) };
}

export function* inChunks<T>(items: readonly T[], size: number = KEYS_PER_TXN): Generator<T[]> {
  for (let at = 0; at < items.length; at += size) yield items.slice(at, at + size);
}

/**
 * Returns whether retrying a request could succeed. That includes `epoch-regressed`, which lasts
 * until an operator fixes the cluster.
 */
export function isRetryable(error: unknown): boolean {
  return isTransient(error) || HoldfastError.is(error, 'epoch-regressed', 'cancelled');
}

export function isOutdated(error: unknown): boolean {
  return HoldfastError.is(error) && OUTDATED.has(error.code);
}

/** If starting over would fix an error, changes its code to `unavailable` so that the client retries. */
export function asTransient(error: unknown): unknown {
  if (!isOutdated(error) && !HoldfastError.is(error, 'cancelled')) return error;
  const { message, outcome } = HoldfastError.from(error);
  return new HoldfastError('unavailable', message, { outcome, cause: error });
}

/** Returns a `catch` handler that turns errors with the given code into `undefined`. */
export function ignore(code: ErrorCode): (error: unknown) => undefined {
  return (error) => {
    if (!HoldfastError.is(error, code)) throw error;
  };
}

function newEpoch(): HoldfastError {
  return new HoldfastError(
    'unavailable',
    'The backend started a new epoch, for example after a restore.',
  );
}
