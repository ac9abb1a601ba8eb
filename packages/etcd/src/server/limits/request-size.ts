/** Estimates from a request's shape how much load it will put on the store. */

import { HoldfastError } from 'holdfast';
import { type Bytes, compareBytes } from 'holdfast/internal';
import { interval, isEmptyInterval, isSingle } from '../../kv/model/range.ts';
import type { PlainOperation, TxnRequest } from '../../kv/model/transaction.ts';
import { countBytes, countOperations, flattenTxn } from '../../kv/model/txn-contents.ts';

/** Estimated memory of a decoded operation or comparison without its key and value. */
export const OPERATION_BYTES = 300;
/** A request counts as one more call for each multiple of these. */
const OPERATIONS_PER_CALL = 8;
const BYTES_PER_CALL = 16_384;
const CALLS_PER_SCAN = 32;
/** How often a transaction may read one key of a remote store, which has no limit for the size of an answer. */
const REMOTE_OVERLAPS_MAX = 16;
/**
 * Comparisons, operations and nested transactions in a request to a remote store. Limited, because all other writes to
 * that store wait for the request.
 */
const REMOTE_OPERATIONS_MAX = 1_024;

/** As how many calls a transaction counts for its size. */
export function weigh(request: TxnRequest): number {
  const size =
    countOperations(request) / OPERATIONS_PER_CALL + countBytes(request) / BYTES_PER_CALL;
  return 1 + Math.floor(size);
}

/** As how many calls the ranges of a transaction count. etcd may walk all their keys, whatever their limits. */
export function weighScans(request: TxnRequest): number {
  const { compare, operations } = flattenTxn(request);
  return CALLS_PER_SCAN * [...compare, ...operations].filter((one) => !isSingle(one)).length;
}

/** How many keys the answer can have at most. Infinite if a range has no limit. */
export function countKeysAnswered(request: TxnRequest): number {
  return flattenTxn(request).operations.reduce((sum, one) => sum + keysAnswered(one), 0);
}

function keysAnswered(operation: PlainOperation): number {
  if (operation.type === 'range' ? operation.countOnly : !operation.prevKv) return 0;
  if (isSingle(operation)) return 1;
  return (
    (operation.type === 'range' && Math.max(0, operation.limit ?? 0)) || Number.POSITIVE_INFINITY
  );
}

/** Errors: `too-many-operations`. */
export function checkRemoteWork(request: TxnRequest, listLengthMax: number): void {
  const operations = countOperations(request);
  // A transaction without nesting may always fill its three lists.
  const most = Math.max(REMOTE_OPERATIONS_MAX, 3 * listLengthMax);
  if (operations > most) {
    const text = `A transaction can have at most ${most} comparisons and operations in total. Split it into smaller transactions.`;
    throw new HoldfastError('too-many-operations', text);
  }
  if (operations > REMOTE_OVERLAPS_MAX && countOverlaps(request) > REMOTE_OVERLAPS_MAX) {
    const text = `At most ${REMOTE_OVERLAPS_MAX} ranges in a transaction can contain the same key.`;
    throw new HoldfastError('too-many-operations', text);
  }
}

/** The highest number of ranges in a transaction that contain the same key. Comparisons and deletes of single keys do not count. */
function countOverlaps(request: TxnRequest): number {
  const { compare, operations } = flattenTxn(request);
  const ranges = [
    ...compare.filter((one) => !isSingle(one)),
    ...operations.filter(
      (one) => one.type === 'range' || (one.type === 'delete' && !isSingle(one)),
    ),
  ];
  const edges: [key: Bytes, change: number][] = [];
  for (const range of ranges.map(interval)) {
    if (isEmptyInterval(range)) continue;
    edges.push([range.start, 1]);
    if (range.end) edges.push([range.end, -1]);
  }
  edges.sort((a, b) => compareBytes(a[0], b[0]) || a[1] - b[1]);
  let [open, most] = [0, 0];
  for (const [, change] of edges) {
    open += change;
    most = Math.max(most, open);
  }
  return most;
}
