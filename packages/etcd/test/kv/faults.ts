/** A key-value store that injects the faults of `faultyBackend`, for tests of the etcd adapter and the server. */

import { HoldfastError } from '../../../holdfast/src/model/errors.ts';
import type { Message } from '../../../holdfast/src/testing/backend-wrapper.ts';
import {
  type FaultOptions,
  Injector,
  type InstalledFault,
  lost,
  type PartitionOptions,
} from '../../../holdfast/src/testing/injector.ts';
import type { CallOptions, Kv, RaiseOptions, Status } from '../../src/kv/contract.ts';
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
import { refusedWatch } from '../../src/kv/model/watch/queue.ts';
import type { Watch, WatchRequest } from '../../src/kv/model/watch/watch.ts';
import { FaultyWatch } from './faulty-watch.ts';
import { KvWrapper } from './kv-wrapper.ts';
import type { KvMethod, Requests, Rule } from './verdicts.ts';

type Options = FaultOptions & { readonly rules?: readonly Rule[] };

export function faultyKv(kv: Kv, options: Options = {}): FaultyKv {
  return new FaultyKv(kv, options);
}

export class FaultyKv extends KvWrapper {
  readonly #injector: Injector<Message<Requests>>;
  readonly #watches = new Set<FaultyWatch>();
  readonly #leases = new Set<LeaseId>();

  constructor(kv: Kv, options: Options = {}) {
    super(kv);
    this.#injector = new Injector<Message<Requests>>(options);
    for (const rule of options.rules ?? []) this.inject(rule);
  }

  // ─── for the test ────────────────────────────────────────────────────────────────────────────

  /** Installs a rule after the existing ones. */
  inject(rule: Rule): InstalledFault {
    return this.#injector.inject(rule);
  }

  /** Separates the caller from the store until the fault is uninstalled. Running watches break. */
  partition(options: PartitionOptions = {}): InstalledFault {
    const fault = this.#injector.partition(options);
    this.cutWatches();
    return fault;
  }

  /** Breaks all running watches, like a lost connection. */
  cutWatches(error: HoldfastError = lost('the connection broke')): void {
    for (const watch of [...this.#watches]) watch.cut(error);
  }

  /** Ends a lease as if it had expired. */
  async expireLease(id: LeaseId): Promise<void> {
    this.#leases.delete(id);
    await this.inner.revokeLease(id).catch(ignoreGone);
  }

  /** Ends all leases that were granted through this store. */
  async expireLeases(): Promise<void> {
    for (const id of [...this.#leases]) await this.expireLease(id);
  }

  /** The number of calls so far, of one method or in total. */
  calls(method?: KvMethod): number {
    return this.#injector.calls(method);
  }

  // ─── for the code under test ─────────────────────────────────────────────────────────────────

  override range(request: RangeRequest, options?: CallOptions): Promise<RangeResult> {
    return this.#call('range', request, options, (options) => this.inner.range(request, options));
  }

  override txn(request: TxnRequest, options?: CallOptions): Promise<TxnResult> {
    return this.#call('txn', request, options, (options) => this.inner.txn(request, options));
  }

  override async grantLease(
    request: LeaseGrantRequest,
    options?: CallOptions,
  ): Promise<LeaseGrant> {
    return this.#call('grantLease', request, options, async (options) => {
      const grant = await this.inner.grantLease(request, options);
      this.#leases.add(grant.id);
      return grant;
    });
  }

  override keepAlive(id: LeaseId, options?: CallOptions): Promise<LeaseRenewal> {
    return this.#call('keepAlive', id, options, (options) => this.inner.keepAlive(id, options));
  }

  override revokeLease(id: LeaseId, options?: CallOptions): Promise<Header> {
    return this.#call('revokeLease', id, options, async (options) => {
      const header = await this.inner.revokeLease(id, options);
      this.#leases.delete(id);
      return header;
    });
  }

  override leaseInfo(
    id: LeaseId,
    options?: CallOptions & { readonly keys?: boolean },
  ): Promise<LeaseInfo> {
    return this.#call('leaseInfo', id, options, (options) => this.inner.leaseInfo(id, options));
  }

  override compact(
    revision: Revision,
    options?: CallOptions & { readonly physical?: boolean },
  ): Promise<Header> {
    return this.#call('compact', revision, options, (options) =>
      this.inner.compact(revision, options),
    );
  }

  override raiseEpoch(epochNumber: number, options?: RaiseOptions): Promise<Header> {
    return this.#call('raiseEpoch', epochNumber, options, (options) =>
      this.inner.raiseEpoch(epochNumber, options),
    );
  }

  override status(options?: CallOptions): Promise<Status> {
    return this.#call('status', undefined, options, (options) => this.inner.status(options));
  }

  override watch(request: WatchRequest, options?: CallOptions): Watch {
    const verdict = this.#injector.judge({ method: 'watch', request });
    if (verdict.kind === 'fail') return refusedWatch(verdict.error);
    if (verdict.kind === 'drop-request' || verdict.kind === 'drop-response') {
      return refusedWatch(lost('no answer: the request for the watch was lost'));
    }
    const lateMs = verdict.kind === 'delay' || verdict.kind === 'delay-response' ? verdict.ms : 0;
    const hold = async (): Promise<void> => {
      await this.#injector.sleep(lateMs, undefined, 'rejected');
      await this.#injector.waitWhilePaused();
    };
    const inner = this.inner.watch(request, options);
    const watch = new FaultyWatch(inner, hold, (ended) => this.#watches.delete(ended));
    this.#watches.add(watch);
    return watch;
  }

  override async close(): Promise<void> {
    this.#injector.close();
    await this.inner.close();
  }

  #call<M extends KvMethod, T>(
    method: M,
    request: Requests[M],
    options: CallOptions | undefined,
    send: (options: CallOptions) => Promise<T>,
  ): Promise<T> {
    const { signal: given, ...others } = options ?? {};
    const message = { method, request } as Message<Requests>;
    return this.#injector.call(
      message,
      (signal) => send(signal ? { ...others, signal } : others),
      given,
    );
  }
}

function ignoreGone(error: unknown): void {
  if (!HoldfastError.is(error, 'lease-not-found')) throw error;
}
