/** Builds a `Kv` from a `LocalKv`, so that each embedded kv only has to supply its store. */
import type { Kv, Operator, SynchronousKv } from './contract.ts';
import { LocalKv, type LocalKvOptions } from './mvcc/local-kv.ts';

export interface EmbeddedKv extends Kv {
  readonly operator: Operator;
  readonly synchronous: SynchronousKv;
}

export async function embeddedKv(options: LocalKvOptions, name: string): Promise<EmbeddedKv> {
  const local = await LocalKv.open(options);
  const close = (): Promise<void> => local.close();
  return {
    capabilities: {
      name,
      ...options.limits,
      leaseTtlMsMin: options.leaseTtlMsMin,
      leaseTtlMsStep: 1,
    },
    range: (request, call) => local.range(request, call),
    txn: (request, call) => local.txn(request, call),
    watch: (request, call) => local.watch(request, call),
    grantLease: (request, call) => local.grantLease(request, call),
    keepAlive: (id, call) => local.keepAlive(id, call),
    revokeLease: (id, call) => local.revokeLease(id, call),
    leaseInfo: (id, call) => local.leaseInfo(id, call),
    compact: (revision, call) => local.compact(revision, call),
    raiseEpoch: (epochNumber, call) => local.raiseEpoch(epochNumber, call),
    status: (call) => local.status(call),
    synchronous: {
      range: (request) => local.rangeSync(request),
      keepAlive: (id) => local.keepAliveSync(id),
    },
    metrics: {
      read: () => local.metrics(),
      onCommit: (listener) => local.onCommit(listener),
    },
    close,
    [Symbol.asyncDispose]: close,
    operator: {
      leases: () => local.leases(),
      arm: (alarm) => local.setAlarm(alarm, true),
      disarm: (alarm) => local.setAlarm(alarm, false),
      hash: (revision, call) => local.hash(revision, call),
      backup: () => local.backup(),
    },
  };
}
