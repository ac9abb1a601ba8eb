/** Enforces the limits of one tenant, and its share of the server's time. */
import type { Bytes } from '../../base/bytes.ts';
import type { Clock } from '../../base/clock.ts';
import { TokenBucket } from '../../base/token-bucket.ts';
import type { Engine, TxnOptions } from '../../engine/contract.ts';
import { HoldfastError } from '../../model/errors.ts';
import type { Header, RangeResult, TxnRequest, TxnResult } from '../../model/transaction.ts';
import { relayWatch } from '../../model/watch/relay.ts';
import type { Watch, WatchBatch } from '../../model/watch/watch.ts';
import { costOfEvents, costOfRange, costOfResults, costOfTxn, REQUEST_MS } from './cost.ts';
import type { TenantQueue } from './fair-queue.ts';
import { growthOf, Usage } from './usage.ts';

/** Limits for each tenant. An absent limit means that there is none. */
export interface TenantLimits {
  readonly keys?: number | undefined;
  readonly bytes?: number | undefined;
  readonly leases?: number | undefined;
  readonly watches?: number | undefined;
  readonly requestsPerSecond?: number | undefined;
  /** Concurrent writes. Further ones are refused. @default 1,024 */
  readonly writesInFlight?: number | undefined;
  /** A tenant that has used up its share waits while other tenants are active. @default true */
  readonly fairQueue?: boolean | undefined;
}

const DEFAULT_WRITES_IN_FLIGHT = 1_024;
const GRANT_MS = 0.1;
const WATCH_MS = 0.1;

export interface QuotasOptions {
  readonly engine: Engine;
  /** Prefix of the tenant's keys. */
  readonly keys: Bytes;
  /** Prefix of the entries for its leases, one key for each. */
  readonly leases: Bytes;
  readonly clock: Clock;
  readonly queue: TenantQueue;
}

export class Quotas {
  readonly #limits: TenantLimits;
  readonly #clock: Clock;
  readonly #queue: TenantQueue;
  readonly #rate: TokenBucket | undefined;
  readonly #usage: Usage;
  readonly #leases: Usage;
  #writes = 0;
  #watches = 0;
  /** Cost of the tenant's last range, used as the estimate for its next one. */
  #rangeMs = 0;

  constructor({ engine, keys, leases, clock, queue }: QuotasOptions, limits: TenantLimits) {
    this.#clock = clock;
    this.#queue = queue;
    this.#usage = new Usage(engine, keys);
    this.#leases = new Usage(engine, leases);
    this.#limits = limits;
    const { requestsPerSecond: rate } = limits;
    this.#rate = rate === undefined ? undefined : new TokenBucket({ burst: rate, perSecond: rate });
  }

  async range(work: () => Promise<RangeResult>, signal?: AbortSignal): Promise<RangeResult> {
    const estimatedMs = this.#rangeMs;
    const read = async (): Promise<RangeResult> => {
      this.#checkRate();
      return work();
    };
    const result = await this.#whenAdmitted(REQUEST_MS + estimatedMs, read, signal);
    this.#rangeMs = costOfRange(result);
    this.#correctCost(this.#rangeMs, estimatedMs);
    return result;
  }

  async txn(
    request: TxnRequest,
    work: (call: Pick<TxnOptions, 'onEvaluated'>) => Promise<TxnResult>,
    signal?: AbortSignal,
  ): Promise<TxnResult> {
    const estimatedMs = costOfTxn(request);
    let evaluatedMs = 0;
    const onEvaluated = (ms: number): void => {
      evaluatedMs += ms;
    };
    const write = (): Promise<TxnResult> => this.#write(request, () => work({ onEvaluated }));
    let resultMs = 0;
    try {
      const result = await this.#whenAdmitted(estimatedMs, write, signal);
      resultMs = costOfResults(result.results);
      return result;
    } finally {
      // The evaluation time includes comparisons, and is measured even for a refused request.
      this.#correctCost(Math.max(resultMs, evaluatedMs - estimatedMs), 0);
    }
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
    if (leases === undefined) return this.#whenAdmitted(GRANT_MS, grant);
    await this.#leases.follow();
    const room = this.#leases.reserve({ keys: 1, bytes: 0 }, { keys: leases });
    if (!room) throw exhausted(`${leases} leases`);
    return this.#leases.spend(room, () => this.#whenAdmitted(GRANT_MS, grant));
  }

  watch(open: () => Watch): Watch {
    const most = this.#limits.watches ?? Number.POSITIVE_INFINITY;
    if (this.#watches >= most) throw exhausted(`${most} watches`);
    this.#queue.charge(WATCH_MS);
    const watch = open();
    this.#watches++;
    const convert = (batch: WatchBatch): WatchBatch[] => {
      this.#queue.charge(costOfEvents(batch));
      return [batch];
    };
    return relayWatch(watch, { convert, onEnd: () => this.#watches-- });
  }

  async close(): Promise<void> {
    await this.#usage.close();
    await this.#leases.close();
  }

  /** Replaces the estimated cost by the actual one. The order matters: the pause depends on the uncorrected debt. */
  #correctCost(ms: number, estimatedMs: number): void {
    this.#queue.finished(ms);
    this.#queue.charge(ms - estimatedMs);
  }

  /** Requests beyond a limit wait for a turn, too. After an immediate refusal, clients would retry immediately. */
  #whenAdmitted<T>(costMs: number, work: () => Promise<T>, signal?: AbortSignal): Promise<T> {
    return this.#limits.fairQueue === false ? work() : this.#queue.run(costMs, work, signal);
  }

  async #write(request: TxnRequest, work: () => Promise<TxnResult>): Promise<TxnResult> {
    this.#checkRate();
    const most = this.#limits.writesInFlight ?? DEFAULT_WRITES_IN_FLIGHT;
    if (this.#writes >= most) throw exhausted(`${most} writes at once`);
    this.#writes++;
    try {
      return await this.#withinQuota(request, work);
    } finally {
      this.#writes--;
    }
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
      throw exhausted(limits.flat().join(' and '));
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
    `the limit of this tenant is ${what}; the request was refused`,
  );
}
