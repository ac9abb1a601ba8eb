/**
 * Helpers that inspect a whole transaction, including both branches and all nested transactions.
 */
import type { KeyRange } from './range.ts';
import type { Compare, Operation, PlainOperation, TxnRequest } from './transaction.ts';

export interface FlatTxn {
  readonly compare: readonly Compare[];
  readonly operations: readonly PlainOperation[];
}

const NONE: readonly never[] = [];

/**
 * Lists the comparisons and operations of both branches. Nested transactions are replaced by their own comparisons
 * and operations.
 */
export function flattenTxn(request: TxnRequest): FlatTxn {
  const { compare = NONE, success = NONE, failure = NONE } = request;
  const operations = failure.length === 0 ? success : [...success, ...failure];
  // This runs several times for each write, and few transactions are nested.
  if (operations.every(isPlain)) return { compare, operations };
  const flat = { compare: [], operations: [] };
  addContents(request, flat);
  return flat;
}

export function isPlain(operation: Operation): operation is PlainOperation {
  return operation.type !== 'txn';
}

function addContents(
  { compare = NONE, success = NONE, failure = NONE }: TxnRequest,
  flat: { readonly compare: Compare[]; readonly operations: PlainOperation[] },
): void {
  for (const condition of compare) flat.compare.push(condition);
  for (const branch of [success, failure]) {
    for (const operation of branch) {
      if (isPlain(operation)) flat.operations.push(operation);
      else addContents(operation, flat);
    }
  }
}

/**
 * Whether `test` holds for an operation of a branch or of a nested transaction. Every write asks several such
 * questions, so this allocates nothing.
 */
export function someOperation(
  { success = NONE, failure = NONE }: TxnRequest,
  test: (operation: PlainOperation) => boolean,
): boolean {
  return someOfBranch(success, test) || someOfBranch(failure, test);
}

function someOfBranch(
  branch: readonly Operation[],
  test: (operation: PlainOperation) => boolean,
): boolean {
  for (const operation of branch) {
    if (isPlain(operation) ? test(operation) : someOperation(operation, test)) return true;
  }
  return false;
}

const isPut = ({ type }: PlainOperation): boolean => type === 'put';
const isWrite = ({ type }: PlainOperation): boolean => type !== 'range';
const isPutWithLease = (one: PlainOperation): boolean => one.type === 'put' && Boolean(one.lease);
/** Whether a branch contains a put. Such a transaction needs free space. */
export function mayPut(request: TxnRequest): boolean {
  return someOperation(request, isPut);
}

/** Whether a branch contains a put or a delete. */
export function mayWrite(request: TxnRequest): boolean {
  return someOperation(request, isWrite);
}

/** Whether a branch attaches a key to a lease. */
export function attachesLease(request: TxnRequest): boolean {
  return someOperation(request, isPutWithLease);
}

/** Whether `test` holds for a comparison of the transaction or of a nested one. */
export function someCompare(request: TxnRequest, test: (compare: Compare) => boolean): boolean {
  const { compare = NONE, success = NONE, failure = NONE } = request;
  for (const one of compare) if (test(one)) return true;
  for (const one of success) if (!isPlain(one) && someCompare(one, test)) return true;
  for (const one of failure) if (!isPlain(one) && someCompare(one, test)) return true;
  return false;
}

/** The size of all keys and values. */
export function countBytes({ compare = NONE, success = NONE, failure = NONE }: TxnRequest): number {
  let bytes = 0;
  for (const one of compare) bytes += bytesOf(one);
  for (const one of success) bytes += isPlain(one) ? bytesOf(one) : countBytes(one);
  for (const one of failure) bytes += isPlain(one) ? bytesOf(one) : countBytes(one);
  return bytes;
}

function bytesOf({ key, end, value }: KeyRange & { readonly value?: unknown }): number {
  return key.length + (end?.length ?? 0) + (value instanceof Uint8Array ? value.length : 0);
}

/** Counts comparisons, operations and nested transactions on all levels. */
export function countOperations({
  compare = NONE,
  success = NONE,
  failure = NONE,
}: TxnRequest): number {
  let count = compare.length + success.length + failure.length;
  for (const branch of [success, failure]) {
    for (const operation of branch) if (!isPlain(operation)) count += countOperations(operation);
  }
  return count;
}

/** Counts operations as etcd limits them: the longest list of each level, summed along the longest path. */
export function countLongestPath(request: TxnRequest): number {
  const { compare = NONE, success = NONE, failure = NONE } = request;
  let below = 0;
  for (const branch of [success, failure]) {
    for (const operation of branch) {
      if (operation.type === 'txn') below = Math.max(below, countLongestPath(operation));
    }
  }
  return Math.max(compare.length, success.length, failure.length) + below;
}
