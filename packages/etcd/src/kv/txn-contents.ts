/**
 * Helpers that inspect a whole transaction, including both branches and all nested transactions.
 */
import type { KeyRange } from './range.ts';
import type { Compare, PlainOperation, TxnRequest } from './transaction.ts';

export interface FlatTxn {
  readonly compare: Compare[];
  readonly operations: PlainOperation[];
}

/** Lists all comparisons and operations, replacing nested transactions with their contents. */
export function flattenTxn(request: TxnRequest): FlatTxn {
  const flat: FlatTxn = { compare: [], operations: [] };
  const add = ({ compare = [], success = [], failure = [] }: TxnRequest): void => {
    flat.compare.push(...compare);
    for (const operation of [...success, ...failure]) {
      if (operation.type === 'txn') add(operation);
      else flat.operations.push(operation);
    }
  };
  add(request);
  return flat;
}

/** Whether either branch contains a put or a delete. */
export function mayWrite(request: TxnRequest): boolean {
  return flattenTxn(request).operations.some(({ type }) => type !== 'range');
}

/** Whether either branch attaches a key to a lease. */
export function attachesLease(request: TxnRequest): boolean {
  return flattenTxn(request).operations.some((one) => one.type === 'put' && Boolean(one.lease));
}

/** Returns the total size of all keys and values. */
export function countBytes(request: TxnRequest): number {
  const { compare, operations } = flattenTxn(request);
  return [...compare, ...operations].reduce((bytes, one) => bytes + bytesOf(one), 0);
}

function bytesOf({ key, end, value }: KeyRange & { readonly value?: unknown }): number {
  return key.length + (end?.length ?? 0) + (value instanceof Uint8Array ? value.length : 0);
}

/**
 * Counts operations the way etcd's limit does. It takes the longest list at each level of nesting,
 * and adds those up along the longest path.
 */
export function countLongestPath({ compare = [], success = [], failure = [] }: TxnRequest): number {
  const nested = [...success, ...failure].filter((operation) => operation.type === 'txn');
  const below = Math.max(0, ...nested.map(countLongestPath));
  return Math.max(compare.length, success.length, failure.length) + below;
}
