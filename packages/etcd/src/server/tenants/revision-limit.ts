/**
 * Limits how much one tenant can add to etcd's revision history. etcd keeps every revision until
 * compaction, and once it's full, it rejects writes from all tenants.
 *
 * A put is charged up front for its key's eventual deletion, and a lease grant for the lease's
 * removal. That way, deletes and revocations are accounted for but never have to be rejected.
 */

import { HoldfastError } from 'holdfast';
import { ConcurrencyLimit, SharedReads } from 'holdfast/internal';
import type { Kv, TxnOptions } from '../../kv/contract.ts';
import type {
  Header,
  NestedResult,
  Operation,
  OperationResult,
  PutOperation,
  TxnRequest,
  TxnResult,
} from '../../kv/model/transaction.ts';
import { flattenTxn } from '../../kv/model/txn-contents.ts';
import { tenantFullError } from '../../wire/messages/status.ts';
import { overrideKv } from '../override-kv.ts';

/** Estimated size of a revision of a key in etcd's file, without the key and its value. */
const RECORD_BYTES = 64;
/** Estimated size of a lease and of the record of its owner. */
const LEASE_BYTES = 512;
/** Puts with `ignoreValue` in flight. Each reserves room for the largest value until the answer shows the real one. */
const REWRITES_MAX = 8;
/** Past revisions are counted in about this many parts. */
const PARTS = 64;

export function limitRevisions(kv: Kv, bytesMax: number): Kv {
  const past = new PastRevisions(kv, bytesMax);
  const rewrites = new ConcurrencyLimit(REWRITES_MAX);
  const txn = async (request: TxnRequest, call?: TxnOptions): Promise<TxnResult> => {
    const puts = flattenTxn(request).operations.filter((one) => one.type === 'put');
    if (puts.length === 0) return kv.txn(request, call);
    const most = sum(puts.map((put) => sizeOf(put, kv.capabilities.requestBytesMax)));
    const write = (sent: TxnRequest): Promise<TxnResult> =>
      past.add(
        most,
        () => kv.txn(sent, call),
        (result) => writtenBytes(sent, result),
      );
    const count = puts.filter((put) => put.ignoreValue).length;
    if (count === 0) return write(request);
    await rewrites.enter(undefined, { weight: count });
    const result = await write(withKeptValues(request)).finally(() => rewrites.leave(count));
    return withoutKeptValues(request, result);
  };
  return overrideKv(kv, {
    txn,
    grantLease: (request, call) =>
      past.add(
        LEASE_BYTES,
        () => kv.grantLease(request, call),
        () => LEASE_BYTES,
      ),
  });
}

/** The bytes that a tenant has written and that are not compacted yet. */
class PastRevisions {
  readonly #kv: Kv;
  readonly #bytesMax: number;
  readonly #statusReads = new SharedReads<void>();
  /** Each part was written up to the revision `end`. */
  #parts: { readonly end: Header; readonly bytes: number }[] = [];
  /** Written since the last part. */
  #newBytes = 0;
  #reservedBytes = 0;

  constructor(kv: Kv, bytesMax: number) {
    this.#kv = kv;
    this.#bytesMax = bytesMax;
  }

  /** Runs a write of at most `most` bytes. Errors: `no-space`. */
  async add<T extends { readonly header: Header }>(
    most: number,
    write: () => Promise<T>,
    measure: (result: T) => number,
  ): Promise<T> {
    if (!this.#hasRoom(most)) await this.#statusReads.get('', () => this.#dropCompacted());
    if (!this.#hasRoom(most)) {
      throw tenantFullError(
        `its limit is ${this.#bytesMax} bytes of past revisions, and this request needs ${most}. Wait until etcd is compacted, send smaller requests, or raise --tenant-revision-bytes.`,
      );
    }
    this.#reservedBytes += most;
    try {
      const result = await write();
      this.#newBytes += measure(result);
      this.#endPartIfFull(result.header);
      return result;
    } catch (error) {
      if (HoldfastError.from(error).outcome === 'unknown') this.#newBytes += most;
      throw error;
    } finally {
      this.#reservedBytes -= most;
    }
  }

  #hasRoom(wanted: number): boolean {
    const written = this.#parts.reduce((all, { bytes }) => all + bytes, this.#newBytes);
    return written + this.#reservedBytes + wanted <= this.#bytesMax;
  }

  #endPartIfFull(end: Header): void {
    if (this.#newBytes <= this.#bytesMax / PARTS) return;
    this.#parts.push({ end, bytes: this.#newBytes });
    this.#newBytes = 0;
  }

  async #dropCompacted(): Promise<void> {
    const { header, compactRevision } = await this.#kv.status();
    this.#endPartIfFull(header);
    this.#parts = this.#parts.filter(
      ({ end }) => end.epochNumber === header.epochNumber && end.revision > compactRevision,
    );
  }
}

function sizeOf({ key, value, ignoreValue }: PutOperation, keptBytes: number): number {
  return 2 * (RECORD_BYTES + key.length) + (ignoreValue ? keptBytes : (value?.length ?? 0));
}

type Branch = Pick<NestedResult, 'succeeded' | 'results'>;

/** Pairs each result with its operation. */
function executed(
  request: TxnRequest,
  { succeeded, results }: Branch,
): [Operation, OperationResult][] {
  const operations = (succeeded ? request.success : request.failure) ?? [];
  return operations.map((operation, at) => [operation, results[at]!]);
}

function writtenBytes(request: TxnRequest, answer: Branch): number {
  const sizes = executed(request, answer).map(([one, result]) => {
    if (one.type === 'txn' && result.type === 'txn') return writtenBytes(one, result);
    if (one.type !== 'put' || result.type !== 'put') return 0;
    return sizeOf(one, result.prevKv?.value.length ?? 0);
  });
  return sum(sizes);
}

/** Asks for the values that puts with `ignoreValue` write again. */
function withKeptValues<T extends TxnRequest>(request: T): T {
  const ask = (one: Operation): Operation => {
    if (one.type === 'txn') return withKeptValues(one);
    return one.type === 'put' && one.ignoreValue ? { ...one, prevKv: true } : one;
  };
  return { ...request, success: request.success?.map(ask), failure: request.failure?.map(ask) };
}

/** Removes the values that the caller has not asked for, and perhaps may not read. */
function withoutKeptValues<T extends Branch>(request: TxnRequest, answer: T): T {
  const results = executed(request, answer).map(([one, result]) => {
    if (one.type === 'txn' && result.type === 'txn') return withoutKeptValues(one, result);
    return one.type === 'put' && !one.prevKv ? { type: 'put' } : result;
  });
  return { ...answer, results };
}

function sum(numbers: readonly number[]): number {
  return numbers.reduce((all, one) => all + one, 0);
}
