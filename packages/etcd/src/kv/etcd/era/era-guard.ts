/**
 * Makes transactions fail if the era was raised.
 *
 * etcd has no era, so it is stored under a key (`model/own-keys.ts`). Transactions that attach a lease,
 * as all grants do, also compare that key. If the transaction fails, the reason may be a comparison of the
 * caller or that of the era. So the failure branch compares the era again:
 *
 *   if    the caller's comparisons, and the era
 *   then  the caller's success branch
 *   else  if the era: the caller's failure branch; if not: read the era, to try again
 */

import { ERA_KEY } from '../../model/own-keys.ts';
import type {
  Compare,
  KeyValue,
  OperationResult,
  RangeOperation,
  TxnRequest,
  TxnResult,
} from '../../model/transaction.ts';
import { countLongestPath } from '../../model/txn-contents.ts';

/** The result of a request that failed because the era was raised, with the current value of the era key. */
export interface EraRaised {
  readonly raisedEra: KeyValue | undefined;
}

const READ_ERA: RangeOperation = { type: 'range', key: ERA_KEY };

export interface GuardedTxn {
  readonly request: TxnRequest;
  /** The answer to the caller's own request. */
  unwrap(answer: TxnResult): TxnResult | EraRaised;
}

/**
 * Adds the comparison of the era. The server limits the operations of all levels together. A request that is
 * close to the limit is nested as a whole, which costs only one operation.
 */
export function guardEra(request: TxnRequest, era: Compare, operationsMax: number): GuardedTxn {
  const flat = guardFlat(request, era);
  return countLongestPath(flat.request) > operationsMax ? guardNested(request, era) : flat;
}

function guardFlat(
  { compare = [], success = [], failure = [] }: TxnRequest,
  era: Compare,
): GuardedTxn {
  const otherwise = { type: 'txn', compare: [era], success: failure, failure: [READ_ERA] } as const;
  return {
    request: { compare: [...compare, era], success, failure: [otherwise] },
    unwrap: (answer) => {
      if (answer.succeeded) return answer;
      const inner = answer.results[0];
      if (inner?.type !== 'txn') throw new Error('a nested transaction was asked for');
      if (!inner.succeeded) return { raisedEra: eraIn(inner.results[0]) };
      return { header: answer.header, succeeded: false, results: inner.results };
    },
  };
}

function guardNested(request: TxnRequest, era: Compare): GuardedTxn {
  return {
    request: { compare: [era], success: [{ type: 'txn', ...request }], failure: [READ_ERA] },
    unwrap: ({ header, succeeded, results: [inner] }) => {
      if (!succeeded) return { raisedEra: eraIn(inner) };
      if (inner?.type !== 'txn') throw new Error('a nested transaction was asked for');
      return { header, succeeded: inner.succeeded, results: inner.results };
    },
  };
}

/**
 * Whether etcd answers this transaction from the data of one member, which may be old. It does so if all
 * operations are serializable reads.
 */
export function isSerializableRead({ success = [], failure = [] }: TxnRequest): boolean {
  const operations = [...success, ...failure];
  return (
    operations.length > 0 &&
    operations.every((one) => one.type === 'range' && one.serializable === true)
  );
}

/**
 * Adds a read of the era to a transaction that only reads. This also makes the answer linearizable. Returns
 * `undefined` if the caller accepts an old answer.
 */
export function withEra(request: TxnRequest): TxnRequest | undefined {
  if (isSerializableRead(request)) return undefined;
  const { compare = [], success = [], failure = [] } = request;
  return { compare, success: [...success, READ_ERA], failure: [...failure, READ_ERA] };
}

/** The era's key in the answer to `READ_ERA`. */
export function eraIn(result: OperationResult | undefined): EraRaised['raisedEra'] {
  return result?.type === 'range' ? result.kvs[0] : undefined;
}
