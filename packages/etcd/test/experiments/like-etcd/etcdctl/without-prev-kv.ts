import type { Kv } from '../../../../src/kv/contract.ts';
import type { OperationResult } from '../../../../src/kv/model/transaction.ts';

/**
 * A store that omits the previous value from the results of puts. A control for comparisons with
 * etcd.
 */
export function withoutPrevKv(kv: Kv): Kv {
  const mutate = (result: OperationResult): OperationResult =>
    result.type === 'put' ? { ...result, prevKv: undefined } : result;
  return {
    ...kv,
    txn: async (request, call) => {
      const answered = await kv.txn(request, call);
      return { ...answered, results: answered.results.map(mutate) };
    },
  };
}
