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

/** Sends a transaction. The caller decides about time limits and retries. */
export type Txn = (request: TxnRequest) => Promise<TxnResult>;

export interface Found {
  readonly header: Header;
  readonly kvs: readonly KeyValue[];
  readonly more: boolean;
}

/** etcd accepts 128 operations in a transaction. */
const KEYS_PER_TXN = 100;
/** After these errors, a read or a watch succeeds if it starts again from the present. */
const OUTDATED: ReadonlySet<ErrorCode> = new Set(['compacted', 'future-revision']);

export class Store {
  readonly kv: Kv;
  #epochNumber: number | undefined;
  #epoch = new AbortController();

  constructor(kv: Kv) {
    this.kv = kv;
  }

  /** The newest epoch number that an answer has shown. */
  get epochNumber(): number {
    return this.#epochNumber ?? 0;
  }

  /** Aborts when a newer epoch shows, and when the store closes. */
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
    const answer = await this.kv.txn(request, options);
    this.observe(answer.header);
    return answer;
  }

  /** For reads that belong together: it fails if their answers are of different epochs. */
  reader(signal: AbortSignal | undefined): Txn {
    let epochNumber: number | undefined;
    return async (request) => {
      const answer = await this.txn(request, { signal }).catch((error) =>
        Promise.reject(asTransient(error)),
      );
      epochNumber ??= answer.header.epochNumber;
      if (answer.header.epochNumber !== epochNumber) throw newEpoch();
      return answer;
    };
  }

  /** Yields an empty batch when the watch is created, and then the changes within that epoch. It only ends by throwing. */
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

/** Whether the same request may succeed later. `epoch-regressed` lasts until an operator fixes it. */
export function mayPass(error: unknown): boolean {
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

/** For `catch`: turns the errors with this code into `undefined`. */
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
