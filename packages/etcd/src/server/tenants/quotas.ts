/** Enforces a tenant's quotas. */

import { type Clock, HoldfastError } from 'holdfast';
import type { Bytes } from 'holdfast/internal';
import { TokenBucket } from '../../base/token-bucket.ts';
import { type Kv, TOO_COSTLY } from '../../kv/contract.ts';
import type { Header, RangeResult, TxnRequest, TxnResult } from '../../kv/model/transaction.ts';
import { relayWatch } from '../../kv/model/watch/relay.ts';
import type { Watch } from '../../kv/model/watch/watch.ts';
import { tenantFullError } from '../../wire/messages/status.ts';
import { growthOf, Usage } from './usage.ts';

/** Limits for each tenant. An absent limit means that there is none, except in front of etcd. */
export interface TenantLimits {
  readonly keys?: number | undefined;
  readonly bytes?: number | undefined;
  /** What a tenant may add to the past revisions of an etcd until they are compacted. Other stores compact themselves. */
  readonly revisionBytes?: number | undefined;
  readonly leases?: number | undefined;
  readonly watches?: number | undefined;
  readonly requestsPerSecond?: number | undefined;
}

export interface QuotasOptions {
  readonly kv: Kv;
  /** Prefix of the tenant's keys. */
  readonly keys: Bytes;
  /** Prefix of the entries for its leases, one key for each. */
  readonly leases: Bytes;
  readonly clock: Clock;
}

export class Quotas {
  readonly #limits: TenantLimits;
  readonly #clock: Clock;
  readonly #rate: TokenBucket | undefined;
  readonly #usage: Usage;
  readonly #leases: Usage;
  #watches = 0;

  constructor({ kv, keys, leases, clock }: QuotasOptions, limits: TenantLimits) {
    this.#clock = clock;
    this.#usage = new Usage(kv, keys);
    this.#leases = new Usage(kv, leases);
    this.#limits = limits;
    const { requestsPerSecond: rate } = limits;
    this.#rate = rate === undefined ? undefined : new TokenBucket({ burst: rate, perSecond: rate });
  }

  /** Counts a request against the tenant's rate. A request that must be repeated as a costly one counts only then. */
  async request<T>(work: () => Promise<T>): Promise<T> {
    this.#checkRate();
    try {
      return await work();
    } catch (error) {
      if (error === TOO_COSTLY) this.#rate?.add(1);
      throw error;
    }
  }

  /** Like `request`, for `SynchronousKv.range`. */
  rangeSync(read: () => RangeResult | undefined): RangeResult | undefined {
    this.#checkRate();
    const result = read();
    if (!result) this.#rate?.add(1);
    return result;
  }

  txn(request: TxnRequest, work: () => Promise<TxnResult>): Promise<TxnResult> {
    return this.request(() => this.#withinQuota(request, work));
  }

  /**
   * Grants a lease. It counts as two requests, because the end of the lease takes a revision, too. So revocations need
   * no limit of their own. Such a limit could keep locks from being released.
   */
  async grant<T extends { readonly header: Header }>(work: () => Promise<T>): Promise<T> {
    const { leases } = this.#limits;
    const grant = async (): Promise<T> => {
      this.#checkRate();
      // The balance may become negative, so that a limit of one request per second still permits grants.
      this.#rate?.add(-1);
      return work();
    };
    if (leases === undefined) return grant();
    await this.#leases.follow();
    const room = this.#leases.reserve({ keys: 1, bytes: 0 }, { keys: leases });
    if (!room) throw tenantFullError(`its limit is ${leases} leases.`);
    return this.#leases.spend(room, grant);
  }

  watch(open: () => Watch): Watch {
    const most = this.#limits.watches ?? Number.POSITIVE_INFINITY;
    if (this.#watches >= most) throw exhausted(`${most} watches`);
    const watch = open();
    this.#watches++;
    return relayWatch(watch, { convert: (batch) => [batch], onEnd: () => this.#watches-- });
  }

  async close(): Promise<void> {
    await this.#usage.close();
    await this.#leases.close();
  }

  #checkRate(): void {
    if (this.#rate?.take(this.#clock.now()) === false) {
      throw exhausted(`${this.#limits.requestsPerSecond} requests per second`);
    }
  }

  async #withinQuota(request: TxnRequest, work: () => Promise<TxnResult>): Promise<TxnResult> {
    const { keys, bytes } = this.#limits;
    const growthMax = growthOf(request, () => undefined);
    if ((keys === undefined && bytes === undefined) || growthMax.keys === 0) return work();
    const usage = this.#usage;
    await usage.follow();
    const room = usage.reserve(growthMax, { keys, bytes });
    if (room) return usage.spend(room, work, putsIn);
    const workIfRoom = async (): Promise<TxnResult> => {
      if (await usage.hasRoomFor(request, { keys, bytes })) return work();
      const limits = [
        keys === undefined ? [] : `${keys} keys`,
        bytes === undefined ? [] : `${bytes} bytes`,
      ];
      throw tenantFullError(
        `its limit is ${limits.flat().join(' and ')}. Delete keys to make room.`,
      );
    };
    return usage.runAlone(growthMax, workIfRoom, putsIn);
  }
}

function putsIn({ results }: Pick<TxnResult, 'results'>): boolean {
  return results.some(
    (result) => result.type === 'put' || (result.type === 'txn' && putsIn(result)),
  );
}

function exhausted(what: string): HoldfastError {
  return new HoldfastError(
    'resource-exhausted',
    `The request was rejected because this tenant is limited to ${what}.`,
  );
}
