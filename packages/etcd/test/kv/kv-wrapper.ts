/** Forwards every call to another `Kv`. Subclasses override `call`, or individual methods. */
import type {
  CallOptions,
  Capabilities,
  Kv,
  RaiseOptions,
  TxnOptions,
} from '../../src/kv/contract.ts';
import type { Lease, LeaseRequest } from '../../src/kv/lease.ts';
import type { Header, LeaseId, TxnRequest, TxnResult } from '../../src/kv/transaction.ts';
import type { WatchBatch, WatchRequest } from '../../src/kv/watch.ts';

/** A method's name and its first argument. */
export type KvMessage =
  | { readonly method: 'txn'; readonly request: TxnRequest }
  | { readonly method: 'watch'; readonly request: WatchRequest }
  | { readonly method: 'grantLease'; readonly request: LeaseRequest }
  | { readonly method: 'keepAlive' | 'revokeLease' | 'leaseInfo'; readonly request: LeaseId }
  | { readonly method: 'raiseEpoch'; readonly request: number };

export type Send<T> = (signal?: AbortSignal) => Promise<T>;

export class KvWrapper implements Kv {
  protected readonly inner: Kv;

  constructor(inner: Kv) {
    this.inner = inner;
  }

  /** Every method except `watch` and `close` goes through here. */
  protected call<T>(_message: KvMessage, send: Send<T>, signal?: AbortSignal): Promise<T> {
    return send(signal);
  }

  get capabilities(): Capabilities {
    return this.inner.capabilities;
  }

  txn(request: TxnRequest, options?: TxnOptions): Promise<TxnResult> {
    const send: Send<TxnResult> = (signal) => this.inner.txn(request, { ...options, signal });
    return this.call({ method: 'txn', request }, send, options?.signal);
  }

  watch(request: WatchRequest, signal: AbortSignal): AsyncIterable<WatchBatch> {
    return this.inner.watch(request, signal);
  }

  grantLease(request: LeaseRequest, options?: CallOptions): Promise<Lease> {
    const send: Send<Lease> = (signal) => this.inner.grantLease(request, { signal });
    return this.call({ method: 'grantLease', request }, send, options?.signal);
  }

  keepAlive(request: LeaseId, options?: CallOptions): Promise<Lease> {
    const send: Send<Lease> = (signal) => this.inner.keepAlive(request, { signal });
    return this.call({ method: 'keepAlive', request }, send, options?.signal);
  }

  revokeLease(request: LeaseId, options?: CallOptions): Promise<Header> {
    const send: Send<Header> = (signal) => this.inner.revokeLease(request, { signal });
    return this.call({ method: 'revokeLease', request }, send, options?.signal);
  }

  leaseInfo(request: LeaseId, options?: CallOptions): Promise<Lease> {
    const send: Send<Lease> = (signal) => this.inner.leaseInfo(request, { signal });
    return this.call({ method: 'leaseInfo', request }, send, options?.signal);
  }

  raiseEpoch(request: number, options?: RaiseOptions): Promise<Header> {
    const send: Send<Header> = (signal) => this.inner.raiseEpoch(request, { ...options, signal });
    return this.call({ method: 'raiseEpoch', request }, send, options?.signal);
  }

  close(): Promise<void> {
    return this.inner.close();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }
}
