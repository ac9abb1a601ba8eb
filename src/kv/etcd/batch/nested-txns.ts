/**
 * Encodes several transactions as one request with nested transactions, and splits its answer.
 *
 * For etcd the cost is in the request, with its log entry and its sync, and not in the operations. Each
 * nested transaction keeps its own comparisons and branches, and succeeds or fails independently.
 *
 *   then  if the era:  then  [if … then … else …]  [if … then … else …]  …
 *                      else  read the era, to try again
 *   else  put          never: nothing is compared, so the first branch is always taken
 *
 * Servers without the fix of etcd-io/etcd#22134 do not see puts in nested transactions when they check for
 * free space. The put in the branch that is never taken makes them check.
 */
import type { Bytes } from '../../../base/bytes.ts';
import type {
  Compare,
  Operation,
  OperationResult,
  TxnRequest,
  TxnResult,
} from '../../model/transaction.ts';
import type { EraRaised } from '../era/era-guard.ts';
import { eraIn, READ_ERA } from '../era/era-guard.ts';

export interface NestOptions {
  /** If set, the transactions fail when the era was raised. */
  readonly era: Compare | undefined;
  /** A key that one of them puts. */
  readonly put: Bytes | undefined;
}

/** The operations that nesting adds, besides one for each transaction. */
export const NESTING_OPERATIONS = 1;

export function nestTxns(requests: readonly TxnRequest[], { era, put }: NestOptions): TxnRequest {
  const nested = requests.map((request): Operation => ({ type: 'txn', ...request }));
  const failure: Operation[] = put ? [{ type: 'put', key: put }] : [];
  if (!era) return { success: nested, failure };
  const guarded = { type: 'txn', compare: [era], success: nested, failure: [READ_ERA] } as const;
  return { success: [guarded], failure };
}

/** Splits the answer into one for each transaction. */
export function unnestResults(
  { header, results }: TxnResult,
  { era }: NestOptions,
): readonly TxnResult[] | EraRaised {
  if (!era) return answersOf(results, header);
  const [guarded] = results;
  if (guarded?.type !== 'txn') throw new Error('a nested transaction was asked for');
  if (!guarded.succeeded) return { raisedEra: eraIn(guarded.results[0]) };
  return answersOf(guarded.results, header);
}

function answersOf(results: readonly OperationResult[], header: TxnResult['header']): TxnResult[] {
  return results.map((result) => {
    if (result.type !== 'txn') throw new Error('a nested transaction was asked for');
    return { header, succeeded: result.succeeded, results: result.results };
  });
}
