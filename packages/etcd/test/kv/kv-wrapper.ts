/** A store that forwards every call to another store. Subclasses override individual methods. */
import type {
  CallOptions,
  Capabilities,
  Kv,
  Operator,
  RaiseOptions,
  Status,
} from '../../src/kv/contract.ts';
import type {
  LeaseGrant,
  LeaseGrantRequest,
  LeaseInfo,
  LeaseRenewal,
} from '../../src/kv/model/lease.ts';
import type {
  Header,
  LeaseId,
  RangeRequest,
  RangeResult,
  Revision,
  TxnRequest,
  TxnResult,
} from '../../src/kv/model/transaction.ts';
import type { Watch, WatchRequest } from '../../src/kv/model/watch/watch.ts';

export class KvWrapper implements Kv {
  protected readonly inner: Kv;

  constructor(inner: Kv) {
    this.inner = inner;
  }

  get capabilities(): Capabilities {
    return this.inner.capabilities;
  }

  // Undefined if the inner store has none, so that callers can check for it.
  get operator(): Operator {
    return this.inner.operator as Operator;
  }

  range(request: RangeRequest, options?: CallOptions): Promise<RangeResult> {
    return this.inner.range(request, options);
  }

  txn(request: TxnRequest, options?: CallOptions): Promise<TxnResult> {
    return this.inner.txn(request, options);
  }

  watch(request: WatchRequest, options?: CallOptions): Watch {
    return this.inner.watch(request, options);
  }

  grantLease(request: LeaseGrantRequest, options?: CallOptions): Promise<LeaseGrant> {
    return this.inner.grantLease(request, options);
  }

  keepAlive(id: LeaseId, options?: CallOptions): Promise<LeaseRenewal> {
    return this.inner.keepAlive(id, options);
  }

  revokeLease(id: LeaseId, options?: CallOptions): Promise<Header> {
    return this.inner.revokeLease(id, options);
  }

  leaseInfo(id: LeaseId, options?: CallOptions & { readonly keys?: boolean }): Promise<LeaseInfo> {
    return this.inner.leaseInfo(id, options);
  }

  compact(
    revision: Revision,
    options?: CallOptions & { readonly physical?: boolean },
  ): Promise<Header> {
    return this.inner.compact(revision, options);
  }

  raiseEpoch(epochNumber: number, options?: RaiseOptions): Promise<Header> {
    return this.inner.raiseEpoch(epochNumber, options);
  }

  status(options?: CallOptions): Promise<Status> {
    return this.inner.status(options);
  }

  close(): Promise<void> {
    return this.inner.close();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }
}
