/**
 * The keys and the size of a transaction. They decide whether it can be sent in one request with others.
 *
 * The keys of all branches and levels count. Transactions have the same results together as one after another
 * if none of them writes a key that another one compares, reads or writes.
 */
import { type Bytes, compareBytes } from '../../../base/bytes.ts';
import {
  contains,
  type Interval,
  interval,
  isEmptyInterval,
  type KeyRange,
} from '../../model/range.ts';
import type { TxnRequest } from '../../model/transaction.ts';
import {
  attachesLease,
  countBytes,
  countLongestPath,
  countOperations,
  flattenTxn,
} from '../../model/txn-contents.ts';

export interface Footprint {
  /** The keys that the transaction compares or reads. Sorted and without overlaps, like `written`. */
  readonly read: readonly Interval[];
  readonly written: readonly Interval[];
  /** An estimate of the encoded size. */
  readonly bytes: number;
  /** See `countLongestPath`. */
  readonly operations: number;
  /** One of the keys that it puts; `undefined` if there is none. */
  readonly put: Bytes | undefined;
  readonly attachesLease: boolean;
}

/** The encoded size of an operation without its keys and values. */
const FRAME_BYTES = 48;
/**
 * Duplicates are searched for only in lists up to this length, because the search is slow. The final merge
 * removes the rest.
 */
const SEARCHED_RANGES_MAX = 16;

export function footprint(request: TxnRequest): Footprint {
  const { compare, operations } = flattenTxn(request);
  return {
    read: intervalsOf([...compare, ...operations.filter((one) => one.type === 'range')]),
    written: intervalsOf(operations.filter((one) => one.type !== 'range')),
    bytes: FRAME_BYTES * (1 + countOperations(request)) + countBytes(request),
    operations: countLongestPath(request),
    put: operations.find((one) => one.type === 'put')?.key,
    attachesLease: attachesLease(request),
  };
}

function intervalsOf(ranges: readonly KeyRange[]): readonly Interval[] {
  const found: Interval[] = [];
  for (const range of ranges) {
    // Most transactions name the same key several times.
    const isSearched = !range.end && found.length <= SEARCHED_RANGES_MAX;
    if (isSearched && found.some((known) => contains(known, range.key))) continue;
    const touched = interval(range);
    if (!isEmptyInterval(touched)) found.push(touched);
  }
  if (found.length < 2) return found;
  const merged: Interval[] = [];
  // In this order, each is inserted at the end.
  for (const range of found.sort((a, b) => compareBytes(a.start, b.start))) insert(merged, range);
  return merged;
}

/** Adds `range` to `ranges`, which stay sorted and without overlaps. */
function insert(ranges: Interval[], range: Interval): void {
  const from = firstNotBefore(ranges, range.start);
  let { start, end } = range;
  let to = from;
  for (; to < ranges.length && !isBefore(range, ranges[to]!.start); to++) {
    const other = ranges[to]!;
    if (compareBytes(other.start, start) < 0) start = other.start;
    if (endsBefore(range, other)) end = other.end;
  }
  ranges.splice(from, to - from, to === from ? range : { start, end, single: false });
}

function isBefore(range: Interval, key: Bytes): boolean {
  return range.end !== undefined && compareBytes(range.end, key) <= 0;
}

function endsBefore(a: Interval, b: Interval): boolean {
  return a.end !== undefined && (b.end === undefined || compareBytes(a.end, b.end) < 0);
}

/** A set with more ranges than this is full, because the cost of each insertion grows with the size of the set. */
const BATCH_RANGES_MAX = 1_024;

/** The keys of the transactions in one batch. */
export class KeySet {
  readonly #read: Interval[] = [];
  readonly #written: Interval[] = [];

  /** Adds the keys of a transaction. Returns false, without adding them, if they conflict with others or the set is full. */
  add({ read, written }: Pick<Footprint, 'read' | 'written'>): boolean {
    if (this.#read.length + this.#written.length > BATCH_RANGES_MAX) return false;
    if (written.some((range) => overlaps(this.#read, range))) return false;
    if (written.some((range) => overlaps(this.#written, range))) return false;
    if (read.some((range) => overlaps(this.#written, range))) return false;
    for (const range of read) insert(this.#read, range);
    for (const range of written) insert(this.#written, range);
    return true;
  }
}

/** Whether `range` overlaps one of `ranges`, which are sorted. */
function overlaps(ranges: readonly Interval[], range: Interval): boolean {
  const next = ranges[firstNotBefore(ranges, range.start)];
  return next !== undefined && !isBefore(range, next.start);
}

/** The position of the first of the sorted `ranges` that does not end before `key`. */
function firstNotBefore(ranges: readonly Interval[], key: Bytes): number {
  let low = 0;
  let high = ranges.length;
  while (low < high) {
    const middle = (low + high) >> 1;
    if (isBefore(ranges[middle]!, key)) low = middle + 1;
    else high = middle;
  }
  return low;
}
