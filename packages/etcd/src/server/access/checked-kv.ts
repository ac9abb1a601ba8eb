/**
 * Prevents a server from acting on outdated permissions when its store is remote, even during an
 * outage that it hasn't noticed yet. Each write checks the revision of the permissions that
 * authorized it. Data is only returned once the permissions are confirmed up to that data's
 * revision.
 */
import { setImmediate as nextTurn } from 'node:timers/promises';
import { abortError } from 'holdfast/backend';
import type { CallOptions, Kv } from '../../kv/contract.ts';
import type { Compare, NestedResult, TxnRequest, TxnResult } from '../../kv/model/transaction.ts';
import { countLongestPath, mayWrite } from '../../kv/model/txn-contents.ts';
import type { Watch } from '../../kv/model/watch/watch.ts';
import { overrideKv } from '../override-kv.ts';
import type { AccessMonitor } from './monitor.ts';
import type { AccessStore } from './store.ts';

export function checkedKv(kv: Kv, access: AccessStore, monitor: AccessMonitor): Kv {
  const { operationsMax } = kv.capabilities;
  const confirmed = async <T extends Pick<TxnResult, 'header'>>(
    result: T,
    call?: CallOptions,
  ): Promise<T> => {
    await monitor.confirmUpTo(result.header);
    call?.authorize?.();
    return result;
  };
  return overrideKv(kv, {
    capabilities: { ...kv.capabilities, operationsMax: operationsMax - 1 },
    range: async (request, call) => confirmed(await kv.range(request, call), call),
    watch: (request, call) => heldBack(kv.watch(request, call), monitor, call?.signal),
    async txn(request, call) {
      if (!mayWrite(request)) return confirmed(await kv.txn(request, call), call);
      for (;;) {
        call?.authorize?.();
        const guarded = onlyIf(access.unchanged, request, operationsMax);
        const result = guarded.unwrap(await kv.txn(guarded.request, call));
        if (result) return result;
        await monitor.confirm();
      }
    },
  });
}

interface GuardedTxn {
  readonly request: TxnRequest;
  /** Returns the result of the original request, or undefined if the condition was false. */
  unwrap(answer: TxnResult): TxnResult | undefined;
}

/**
 * Makes both branches depend on a condition. The success branch stays at the top level if the limit of operations
 * permits, because older releases of etcd do not check their quota for nested puts.
 */
function onlyIf(condition: Compare, request: TxnRequest, operationsMax: number): GuardedTxn {
  const { compare = [], success = [], failure = [] } = request;
  const nestedIn = ({ header, results: [nested] }: TxnResult): TxnResult => {
    const { succeeded, results } = nested as NestedResult;
    return { header, succeeded, results };
  };
  const flat: TxnRequest = {
    compare: [...compare, condition],
    success,
    failure: [{ type: 'txn', compare: [condition], success: failure }],
  };
  if (countLongestPath(flat) > operationsMax) {
    return {
      request: { compare: [condition], success: [{ type: 'txn', ...request }] },
      unwrap: (answer) => (answer.succeeded ? nestedIn(answer) : undefined),
    };
  }
  const unwrap: GuardedTxn['unwrap'] = (answer) => {
    if (answer.succeeded) return answer;
    const nested = nestedIn(answer);
    return nested.succeeded ? { ...nested, succeeded: false } : undefined;
  };
  return { request: flat, unwrap };
}

/** A confirmation that finds new permissions ends the watches that they forbid, before these get the next batch. */
function heldBack(watch: Watch, monitor: AccessMonitor, signal: AbortSignal | undefined): Watch {
  return {
    created: watch.created,
    requestProgress: () => watch.requestProgress(),
    close: () => watch.close(),
    [Symbol.asyncDispose]: () => watch.close(),
    async *[Symbol.asyncIterator]() {
      for await (const batch of watch) {
        await monitor.confirmUpTo(batch.header).catch(async (error: unknown) => {
          // Let the whole stream end first. Clients resume a stream, but not a watch that was cancelled.
          await nextTurn();
          throw error;
        });
        if (signal?.aborted) throw abortError(signal, 'rejected');
        yield batch;
      }
    },
  };
}
