/**
 * Overrides some of a remote store's methods. A store can be a class instance, so object spread
 * would lose its other methods.
 */
import type { Kv } from '../kv/contract.ts';

export function overrideKv(kv: Kv, methods: Partial<Kv>): Kv {
  return {
    capabilities: kv.capabilities,
    range: (request, call) => kv.range(request, call),
    txn: (request, call) => kv.txn(request, call),
    watch: (request, call) => kv.watch(request, call),
    grantLease: (request, call) => kv.grantLease(request, call),
    keepAlive: (id, call) => kv.keepAlive(id, call),
    revokeLease: (id, call) => kv.revokeLease(id, call),
    leaseInfo: (id, call) => kv.leaseInfo(id, call),
    compact: (revision, call) => kv.compact(revision, call),
    raiseEpoch: (epochNumber, call) => kv.raiseEpoch(epochNumber, call),
    status: (call) => kv.status(call),
    close: () => kv.close(),
    [Symbol.asyncDispose]: () => kv.close(),
    ...methods,
  };
}
