/**
 * The simulated network between one process and the authority. It delays and loses requests and
 * answers, delivers requests after their sender has timed out, breaks watches, and can be
 * partitioned.
 */
import type { ManualClock } from '../../../src/base/clock.ts';
import type { Random } from '../../../src/base/random.ts';
import type { CallOptions, Kv, Status } from '../../../src/kv/contract.ts';
import type {
  LeaseGrant,
  LeaseGrantRequest,
  LeaseInfo,
  LeaseRenewal,
} from '../../../src/kv/model/lease.ts';
import type {
  Header,
  LeaseId,
  RangeRequest,
  RangeResult,
  TxnRequest,
  TxnResult,
} from '../../../src/kv/model/transaction.ts';
import type { Watch, WatchBatch, WatchRequest } from '../../../src/kv/model/watch/watch.ts';
import { HoldfastError } from '../../../src/model/errors.ts';
import { KvWrapper } from '../kv/kv-wrapper.ts';
import type { ProcessClock } from './process-clock.ts';

export interface NetworkConditions {
  /** The maximum delay in one direction. */
  readonly delayMsMax: number;
  /** The probability of a loss, applied separately to each request and each answer. */
  readonly lossRate: number;
  /** The probability that a request arrives only long after its sender has timed out. */
  readonly lateRate: number;
  /** The probability that a watch breaks, for each batch. */
  readonly breakRate: number;
}

export const GOOD_CONDITIONS: NetworkConditions = {
  delayMsMax: 2,
  lossRate: 0,
  lateRate: 0,
  breakRate: 0,
};

/** How long a sender waits for an answer. */
const TIMEOUT_MS = 1_500;
const LATE_MS_MAX = 20_000;

export class Network extends KvWrapper {
  conditions: NetworkConditions;
  /** While true, the network delivers nothing. */
  partitioned = false;
  readonly #world: ManualClock;
  readonly #process: ProcessClock;
  readonly #random: Random;

  constructor(
    inner: Kv,
    world: ManualClock,
    process: ProcessClock,
    random: Random,
    conditions: NetworkConditions,
  ) {
    super(inner);
    this.#world = world;
    this.#process = process;
    this.#random = random;
    this.conditions = conditions;
  }

  override range(request: RangeRequest, options?: CallOptions): Promise<RangeResult> {
    return this.#send(() => super.range(request, options));
  }

  override txn(request: TxnRequest, options?: CallOptions): Promise<TxnResult> {
    return this.#send(() => super.txn(request, options));
  }

  override grantLease(request: LeaseGrantRequest, options?: CallOptions): Promise<LeaseGrant> {
    return this.#send(() => super.grantLease(request, options));
  }

  override keepAlive(id: LeaseId, options?: CallOptions): Promise<LeaseRenewal> {
    return this.#send(() => super.keepAlive(id, options));
  }

  override revokeLease(id: LeaseId, options?: CallOptions): Promise<Header> {
    return this.#send(() => super.revokeLease(id, options));
  }

  override leaseInfo(
    id: LeaseId,
    options?: CallOptions & { readonly keys?: boolean },
  ): Promise<LeaseInfo> {
    return this.#send(() => super.leaseInfo(id, options));
  }

  override status(options?: CallOptions): Promise<Status> {
    return this.#send(() => super.status(options));
  }

  override watch(request: WatchRequest, options?: CallOptions): Watch {
    return this.#delayed(super.watch(request, options));
  }

  override async close(): Promise<void> {}

  #later(delayMs: number, run: () => void): void {
    this.#world.wakeAt(this.#world.now() + delayMs, run);
  }

  #delayMs(): number {
    return this.#random.next() * this.conditions.delayMsMax;
  }

  #send<T>(request: () => Promise<T>): Promise<T> {
    return new Promise((resolve, reject) => {
      const lost = (): void =>
        this.#later(TIMEOUT_MS, () =>
          this.#process.deliver(() =>
            reject(new HoldfastError('unavailable', 'no answer', { outcome: 'unknown' })),
          ),
        );
      const { lossRate, lateRate } = this.conditions;
      const late = this.#random.chance(lateRate);
      if (late || this.#random.chance(lossRate)) lost();
      if (!late && this.#random.chance(lossRate)) return;
      const arrives = this.#delayMs() + (late ? this.#random.next() * LATE_MS_MAX : 0);
      this.#later(arrives, () => {
        if (this.partitioned) {
          lost();
          return;
        }
        const answered = (deliver: () => void): void => {
          if (this.#random.chance(lossRate)) lost();
          else this.#later(this.#delayMs(), () => this.#process.deliver(deliver));
        };
        request().then(
          (answer) => answered(() => resolve(answer)),
          (error: unknown) => answered(() => reject(error)),
        );
      });
    });
  }

  #delayed(watch: Watch): Watch {
    watch.created.catch(() => {});
    const arrive = <T>(value: T): Promise<T> =>
      new Promise((resolve) => {
        this.#later(this.#delayMs(), () => this.#process.deliver(() => resolve(value)));
      });
    return {
      created: watch.created,
      requestProgress: () => watch.requestProgress(),
      close: () => watch.close(),
      [Symbol.asyncDispose]: () => watch.close(),
      [Symbol.asyncIterator]: () => this.#batches(watch, arrive),
    };
  }

  #batches(watch: Watch, arrive: <T>(value: T) => Promise<T>): AsyncIterator<WatchBatch> {
    const inner = watch[Symbol.asyncIterator]();
    return {
      next: async () => {
        const step = await inner.next();
        await arrive(undefined);
        if (this.partitioned || this.#random.chance(this.conditions.breakRate)) {
          void watch.close();
          throw new HoldfastError('unavailable', 'the watch broke');
        }
        return step;
      },
    };
  }
}
