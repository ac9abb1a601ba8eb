/** Replaces some methods of a remote engine. A spread would lose the others, because engines may be classes. */
import type { Kv } from '../kv/contract.ts';

export function overrideKv(engine: Kv, methods: Partial<Kv>): Kv {
  return {
    capabilities: engine.capabilities,
    range: (request, call) => engine.range(request, call),
    txn: (request, call) => engine.txn(request, call),
    watch: (request, call) => engine.watch(request, call),
    grantLease: (request, call) => engine.grantLease(request, call),
    keepAlive: (id, call) => engine.keepAlive(id, call),
    revokeLease: (id, call) => engine.revokeLease(id, call),
    leaseInfo: (id, call) => engine.leaseInfo(id, call),
    compact: (revision, call) => engine.compact(revision, call),
    raiseEra: (era, call) => engine.raiseEra(era, call),
    status: (call) => engine.status(call),
    close: () => engine.close(),
    [Symbol.asyncDispose]: () => engine.close(),
    ...methods,
  };
}
