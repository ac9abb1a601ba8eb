import type { Kv } from '../../../packages/etcd/src/kv/contract.ts';
import type { OperationResult } from '../../../packages/etcd/src/kv/model/transaction.ts';

/**
 * An engine that omits the previous value from the results of puts. A control for comparisons with
 * etcd.
 */
export function withoutPrevKv(engine: Kv): Kv {
  const mutate = (result: OperationResult): OperationResult =>
    result.type === 'put' ? { ...result, prevKv: undefined } : result;
  return {
    ...engine,
    txn: async (request, call) => {
      const answered = await engine.txn(request, call);
      return { ...answered, results: answered.results.map(mutate) };
    },
  };
}
