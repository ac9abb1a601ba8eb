/**
 * Handles range reads inside write transactions. Short ranges are read while the commit is
 * evaluated, which blocks all other requests. Long ranges are read afterward from a snapshot.
 *
 * There are two limits on how many bytes a request can read:
 * - Above `STEP_BYTES`, the request counts as expensive, as does any read that specifies a revision
 *   or needs more than one step. With `CallOptions.onlyIfCheap`, an expensive request is rolled
 *   back and rejected.
 * - Above the `ReadLimit`, the request is always rejected. Its largest range doesn't count toward
 *   this limit.
 *
 * We count bytes as we read them, because a client could use sort options and filters to defeat an
 * estimate.
 */

import type { Bytes, Snapshot, Table, TableReader } from 'holdfast/internal';
import { TOO_COSTLY } from '../../contract.ts';
import { interval, isSingle } from '../../model/range.ts';
import {
  keysVisited,
  type RangeOperation,
  type RangeOperationResult,
  type RangeRequest,
} from '../../model/transaction.ts';
import { dataBytes, liveEnd, liveKey, type State } from '../layout.ts';
import { PastTable } from '../read/past.ts';
import { checkedRevisionInTxn, readRange } from '../read/read.ts';
import { bytesOfPair, PAIR_BYTES, ReadLimit, VISIT_BYTES } from '../read/read-limit.ts';
import { STEP_BYTES, type Steps, tryInOneStep } from '../steps.ts';

/** A fixed charge for each range, because many short ranges take as long as a long one. */
export const RANGE_BYTES = 512;
/** Extra bytes charged for each key that is read while other requests wait. Limits such reads to about 60,000 keys. */
const BLOCKING_COST_PER_KEY = 768;
/**
 * The minimum charge for a read of an earlier revision that takes more than one step. Each such read must rebuild the
 * table at its revision. This charge limits a transaction to five of them.
 */
const PAST_READ_BYTES_MIN = 16 * 1024 * 1024;

export class CommitReads {
  readonly #table: Table;
  readonly #limit = new ReadLimit();
  /** Bytes left before the current request is too costly. */
  #cheapBytesLeft = 0;
  /** Measures the last long read, which has not been charged to the limit yet. */
  #measureLastLongRead: (() => number) | undefined;
  /** The results of reads that name a revision. They are started before the first write of the transaction. */
  readonly #past = new Map<RangeOperation, RangeOperationResult>();
  /** The caller must run these long reads. They fill in the empty results that `range` has returned. */
  unfinished: Steps<void>[] = [];

  constructor(table: Table) {
    this.#table = table;
  }

  /** Starts the next request. */
  begin(onlyIfCheap: boolean): void {
    this.#cheapBytesLeft = onlyIfCheap ? STEP_BYTES : Number.POSITIVE_INFINITY;
    this.#limit.reset();
    this.#measureLastLongRead = undefined;
    // Most requests use neither, and resetting them would allocate memory for each request.
    if (this.#past.size > 0) this.#past.clear();
    if (this.unfinished.length > 0) this.unfinished = [];
  }

  /** Counts bytes that the current request has read. Throws `TOO_COSTLY` if they are too many. */
  charge(bytes: number): void {
    this.#cheapBytesLeft -= bytes;
    if (this.#cheapBytesLeft < 0) throw TOO_COSTLY;
  }

  /** Cancels the long reads of a refused request. */
  abandon(): void {
    for (const steps of this.unfinished) steps.return();
  }

  /**
   * If the read specifies a revision, starts it before the transaction writes anything. `range`
   * returns the result later. Throws the same errors as `checkedRevisionInTxn`.
   */
  prepare(request: RangeOperation, state: State): void {
    checkedRevisionInTxn(request, state);
    if ((request.revision ?? 0) <= 0) return;
    this.#chargePreviousLongRead();
    const past = this.#readLater(request, true);
    this.#limit.add(
      STEP_BYTES + resultBytes(request, past) + BLOCKING_COST_PER_KEY * past.kvs.length,
    );
    this.#past.set(request, past);
  }

  range(request: RangeOperation): RangeOperationResult {
    const past = this.#past.get(request);
    if (past) return past;
    this.#chargePreviousLongRead();
    const short = tryInOneStep(readRange(this.#table, request));
    if (!short) return this.#readLater(request, false);
    const bytes = resultBytes(request, short.value);
    this.charge(RANGE_BYTES + bytes);
    this.#limit.add(bytes + BLOCKING_COST_PER_KEY * short.value.kvs.length);
    return short.value;
  }

  #readLater(request: RangeOperation, isPast: boolean): RangeOperationResult {
    if (Number.isFinite(this.#cheapBytesLeft)) throw TOO_COSTLY;
    const result: RangeOperationResult = { type: 'range', kvs: [], more: false, count: 0 };
    const steps = readLater(this.#table.snapshot(), request, isPast, result);
    if (steps.next().done) return result;
    this.unfinished.push(steps);
    this.#measureLastLongRead = () =>
      isPast ? this.#bytesOfPast(request) : estimateRangeBytes(this.#table, request);
    return result;
  }

  /** Measuring a long read costs time, and a single range has no limit. So measure it only when another read follows. */
  #chargePreviousLongRead(): void {
    const bytes = this.#measureLastLongRead?.() ?? 0;
    this.#measureLastLongRead = undefined;
    this.#limit.add(bytes);
  }

  /** For an earlier revision, the log may have to be read completely. */
  #bytesOfPast(request: RangeOperation): number {
    return isSingle(request)
      ? PAST_READ_BYTES_MIN
      : Math.max(PAST_READ_BYTES_MIN, dataBytes(this.#table));
  }
}

function* readLater(
  snapshot: Snapshot,
  request: RangeOperation,
  isPast: boolean,
  result: RangeOperationResult,
): Steps<void> {
  try {
    // `range` has already tried one step, so yield before doing any work.
    if (!isPast) yield;
    const table = isPast ? yield* new PastTable(snapshot, request.revision!).open() : snapshot;
    Object.assign(result, yield* readRange(table, request));
  } finally {
    snapshot.release();
  }
}

function resultBytes(request: RangeRequest, { kvs, count }: RangeOperationResult): number {
  let bytes = VISIT_BYTES * keysVisited(request, count);
  for (const pair of kvs) bytes += bytesOfPair(pair);
  return bytes;
}

/** Measures a range without reading it into memory. */
function estimateRangeBytes(table: TableReader, request: RangeRequest): number {
  const { start, end } = interval(request);
  let left = keysVisited(request, Number.POSITIVE_INFINITY);
  let bytes = 0;
  const add = (stored: Bytes, record: Bytes): boolean => {
    bytes += PAIR_BYTES + stored.length + record.length;
    return --left > 0;
  };
  const reverse = request.sortOrder === 'descend';
  table.scan(liveKey(start), liveEnd(end), add, { borrow: true, reverse });
  return bytes;
}
