/**
 * The only way for a service to make store calls whose cost the client controls. Each call waits
 * for admission and is authorized again when it starts. To enforce this, the store that `Backend`
 * exposes to services omits these operations.
 */

import { SharedReads } from 'holdfast/internal';
import { type Kv, type Operator, TOO_COSTLY, type TxnOptions } from '../../kv/contract.ts';
import { EPOCH_HEADER } from '../../kv/model/epoch.ts';
import type { LeaseInfo } from '../../kv/model/lease.ts';
import type { Status } from '../../kv/model/status.ts';
import type {
  LeaseId,
  RangeRequest,
  RangeResult,
  TxnRequest,
  TxnResult,
} from '../../kv/model/transaction.ts';
import { countOperations } from '../../kv/model/txn-contents.ts';
import { rpcError } from '../../wire/messages/status.ts';
import { SHORT_REQUEST_BYTES } from '../../wire/net/server/grpc-server-call.ts';
import type { Authorizer, Requirement } from '../access/authorizer.ts';
import type { Call } from '../call.ts';
import type { Tenants } from '../tenants/tenants.ts';
import type { Admission } from './admission.ts';
import {
  checkRemoteWork,
  countKeysAnswered,
  OPERATION_BYTES,
  weigh,
  weighScans,
} from './request-size.ts';

export interface KvCallsOptions {
  readonly kv: Kv;
  readonly admission: Admission;
  readonly tenants: Tenants;
  readonly authorizer: Authorizer;
  /** Returns the store as the caller sees it, with the limits of its tenant. */
  readonly view: (call: Call) => Kv;
  /** Authorizes a request again after it has waited. */
  readonly authorizeAgain: (call: Call, view: Kv, requirements: readonly Requirement[]) => void;
}

/** A store whose calls take turns with those of other clients. */
export type ScheduledKv = Pick<Kv, 'capabilities' | 'range' | 'txn' | 'watch'>;

type Send<T> = (onlyIfCheap?: boolean) => Promise<T>;
type Recheck = Pick<TxnOptions, 'authorize'>;

export class KvCalls {
  readonly #options: KvCallsOptions;
  readonly #statusReads = new SharedReads<Status>();

  constructor(options: KvCallsOptions) {
    this.#options = options;
  }

  /** Concurrent calls share one read of the status, because a remote store needs several requests for it. */
  status(): Promise<Status> {
    return this.#statusReads.get('', () => this.#options.kv.status());
  }

  /** Authorize the request first. Call this only in a slice of the scheduler, because a short range is read at once. */
  range(request: RangeRequest, call: Call): RangeResult | Promise<RangeResult> {
    const { admission, view } = this.#options;
    if (admission.isRemote) return this.#range(request, call);
    return (
      view(call).synchronous?.range(request) ??
      admission.costly(call, this.#rangeSender(request, call))
    );
  }

  #range(request: RangeRequest, call: Call, signal?: AbortSignal): Promise<RangeResult> {
    const send = this.#rangeSender(request, call, signal);
    return this.#admit({ success: [{ type: 'range', ...request }] }, call, send, signal);
  }

  #rangeSender(request: RangeRequest, call: Call, signal = call.signal): Send<RangeResult> {
    const view = this.#options.view(call);
    const authorize = (): void =>
      this.#options.authorizeAgain(call, view, [{ right: 'read', range: request }]);
    return (onlyIfCheap) => {
      authorize();
      return view.range(request, { signal, authorize, onlyIfCheap });
    };
  }

  /** Runs a transaction on `view`. Authorize it first; `options.authorize` runs again after each wait. */
  async txn(view: Kv, request: TxnRequest, call: Call, options?: Recheck): Promise<TxnResult> {
    if (!this.#options.kv.synchronous) checkRemoteWork(request, view.capabilities.operationsMax);
    const authorize = options?.authorize;
    const epochNumber = call.header(EPOCH_HEADER);
    const readInEpoch = epochNumber === undefined ? undefined : Number(epochNumber);
    const send: Send<TxnResult> = (onlyIfCheap) => {
      authorize?.();
      // Passing a signal would hide the outcome of a write that already started, and quotas and
      // cleanup need that outcome.
      return view.txn(request, { authorize, onlyIfCheap, readInEpoch });
    };
    const bytes = countOperations(request) * OPERATION_BYTES;
    try {
      if (!call.countBytesUntilEnd(bytes) && bytes > SHORT_REQUEST_BYTES)
        throw rpcError('tooManyRequests');
      return await this.#admit(request, call, send);
    } finally {
      call.countBytesUntilEnd(-bytes);
    }
  }

  /** Describes a lease with all of its keys. Authorize the list that it returns. */
  leaseKeys(id: LeaseId, call: Call): Promise<LeaseInfo> {
    const { admission } = this.#options;
    const view = this.#options.view(call);
    const send: Send<LeaseInfo> = (onlyIfCheap) =>
      view.leaseInfo(id, { signal: call.signal, keys: true, onlyIfCheap });
    return admission.isRemote ? admission.costly(call, send) : this.#admit({}, call, send);
  }

  /** Sends a request as a cheap call if it is one, and otherwise as a costly call. */
  async #admit<T>(
    request: TxnRequest,
    call: Call,
    send: Send<T>,
    signal?: AbortSignal,
  ): Promise<T> {
    const { admission, authorizer } = this.#options;
    // Each lock scans its queue, so users without a tenant are spared this limit. They can fill the store anyway.
    const isTenant = authorizer.tenantOf(call.identity) !== undefined;
    const scans = admission.isRemote && isTenant ? weighScans(request) : 0;
    const keys = admission.isRemote ? countKeysAnswered(request) : 0;
    if (keys <= admission.remoteValuesMax) {
      const task = (): Promise<T> => admission.withRoomFor(keys, call, () => send(true));
      try {
        return await admission.cheap(call, task, Math.max(keys, scans, weigh(request)));
      } catch (error) {
        if (error !== TOO_COSTLY) throw error;
      }
    }
    return await admission.costly(call, send, signal);
  }

  /** The operations for administrators, if the store has them. */
  operator(call: Call): Operator | undefined {
    const { admission, authorizer, kv } = this.#options;
    const { operator } = kv;
    if (!operator) return undefined;
    const costly = <T>(task: () => Promise<T>): Promise<T> =>
      admission.costly(call, () => {
        authorizer.requireOperator(call.identity);
        return task();
      });
    return {
      ...operator,
      leases: () => costly(() => operator.leases()),
      hash: (revision) => costly(() => operator.hash(revision, { signal: call.signal })),
      async *backup() {
        const parts = operator.backup()[Symbol.asyncIterator]();
        try {
          for (;;) {
            const { done, value } = await costly(() => parts.next());
            if (done) return;
            yield value;
          }
        } finally {
          await parts.return?.();
        }
      },
    };
  }

  /** The caller's keys without the limits of its tenant, for the server's own clean-up. */
  withoutQuotas(call: Call): Pick<Kv, 'txn'> {
    const { admission, authorizer, tenants, view } = this.#options;
    const { queueKey } = call;
    const tenant = authorizer.tenantOf(call.identity);
    const kv = tenant === undefined ? view(call) : tenants.withoutQuotas(tenant);
    return { txn: (request) => admission.cheap({ queueKey }, () => kv.txn(request)) };
  }

  /** The store as the caller sees it, for functions that read and write several times. */
  kv(call: Call): ScheduledKv {
    const view = this.#options.view(call);
    return {
      capabilities: view.capabilities,
      watch: (request, options) => view.watch(request, { ...options, group: call.queueKey.group }),
      range: (request, options) => this.#range(request, call, options?.signal),
      txn: (request, options) => this.txn(view, request, call, options),
    };
  }
}
