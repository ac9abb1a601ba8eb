/**
 * Makes a transaction fail if the epoch number was raised.
 *
 * etcd doesn't have an epoch number, so we store one in a key (see `kv/own-keys.ts`). Any
 * transaction that attaches a lease, which includes every grant, also compares that key. A failure
 * could then come from either the caller's comparisons or the epoch check, so the failure branch
 * checks the epoch again to tell them apart:
 *
 *   if    the caller's comparisons pass and the epoch number matches
 *   then  the caller's success branch
 *   else  if the epoch number matches, the caller's failure branch; otherwise read it for a retry
 */

import { EPOCH_KEY } from '../../kv/own-keys.ts';
import type {
  Compare,
  KeyValue,
  OperationResult,
  RangeOperation,
  TxnRequest,
  TxnResult,
} from '../../kv/transaction.ts';
import { countLongestPath } from '../../kv/txn-contents.ts';

/**
 * The result of a request that failed because the epoch number was raised. It includes the epoch
 * key's current value.
 */
export interface EpochRaised {
  readonly raisedEpoch: KeyValue | undefined;
}

const READ_EPOCH: RangeOperation = { type: 'range', key: EPOCH_KEY };

export interface GuardedTxn {
  readonly request: TxnRequest;
  /** Extracts the result of the original request from etcd's response. */
  unwrap(response: TxnResult): TxnResult | EpochRaised;
}

/**
 * Adds the epoch check to a transaction. etcd's operation limit counts every level of nesting, so
 * if a request is close to that limit, we nest all of it, which only costs one extra operation.
 */
export function compareEpoch(
  request: TxnRequest,
  epochNumber: Compare,
  operationsMax: number,
): GuardedTxn {
  const flat = guardFlat(request, epochNumber);
  return countLongestPath(flat.request) > operationsMax ? guardNested(request, epochNumber) : flat;
}

function guardFlat(
  { compare = [], success = [], failure = [] }: TxnRequest,
  epochNumber: Compare,
): GuardedTxn {
  const otherwise = {
    type: 'txn',
    compare: [epochNumber],
    success: failure,
    failure: [READ_EPOCH],
  } as const;
  return {
    request: { compare: [...compare, epochNumber], success, failure: [otherwise] },
    unwrap: (response) => {
      if (response.succeeded) return response;
      const inner = response.results[0];
      if (inner?.type !== 'txn') throw new Error('expected the result of a nested transaction');
      if (!inner.succeeded) return { raisedEpoch: epochIn(inner.results[0]) };
      return { header: response.header, succeeded: false, results: inner.results };
    },
  };
}

function guardNested(request: TxnRequest, epochNumber: Compare): GuardedTxn {
  return {
    request: {
      compare: [epochNumber],
      success: [{ type: 'txn', ...request }],
      failure: [READ_EPOCH],
    },
    unwrap: ({ header, succeeded, results: [inner] }) => {
      if (!succeeded) return { raisedEpoch: epochIn(inner) };
      if (inner?.type !== 'txn') throw new Error('expected the result of a nested transaction');
      return { header, succeeded: inner.succeeded, results: inner.results };
    },
  };
}

/** Adds a read of the epoch number to both branches of a read-only transaction. */
export function withEpoch(request: TxnRequest): TxnRequest {
  const { compare = [], success = [], failure = [] } = request;
  return { compare, success: [...success, READ_EPOCH], failure: [...failure, READ_EPOCH] };
}

/** Extracts the epoch key and its value from the result of `READ_EPOCH`. */
export function epochIn(result: OperationResult | undefined): EpochRaised['raisedEpoch'] {
  return result?.type === 'range' ? result.kvs[0] : undefined;
}
