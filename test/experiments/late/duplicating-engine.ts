/**
 * An engine behind a connection that delivers each request twice, the second time up to a minute
 * after the sender gave up.
 */
import type { ManualClock } from '../../../src/base/clock.ts';
import type { Random } from '../../../src/base/random.ts';
import type { CallOptions, Capabilities, Kv, TxnOptions } from '../../../src/kv/contract.ts';
import type { LeaseGrant, LeaseGrantRequest } from '../../../src/kv/model/lease.ts';
import type {
  Header,
  LeaseId,
  RangeRequest,
  RangeResult,
  TxnRequest,
  TxnResult,
} from '../../../src/kv/model/transaction.ts';
import { HoldfastError } from '../../../src/model/errors.ts';
import { KvWrapper } from '../../suites/kv/kv-wrapper.ts';

const DELAY_MS_MAX = 20;
const GIVE_UP_MS = 1_000;
export const LATE_MS_MAX = 60_000;
/** The share of requests that arrive only late, and of answers that are lost. */
const LOSS_RATE = 0.1;

export class DuplicatingEngine extends KvWrapper {
  readonly #clock: ManualClock;
  readonly #random: Random;
  /** Requests that the engine has received and not answered yet. */
  pending = 0;
  readonly #capabilities: Capabilities;

  constructor(inner: Kv, clock: ManualClock, random: Random) {
    super(inner);
    this.#clock = clock;
    this.#random = random;
    // Half of the clients use the names of their claims again, as on etcd.
    this.#capabilities = { ...inner.capabilities, scansDeletedKeys: random.chance(0.5) };
  }

  override get capabilities(): Capabilities {
    return this.#capabilities;
  }

  override range(request: RangeRequest, options?: CallOptions): Promise<RangeResult> {
    return this.#count(() => super.range(request, options));
  }

  override txn(request: TxnRequest, options?: TxnOptions): Promise<TxnResult> {
    return this.#send(() => super.txn(request, options));
  }

  override grantLease(request: LeaseGrantRequest): Promise<LeaseGrant> {
    return this.#send(() => super.grantLease(request));
  }

  override revokeLease(id: LeaseId): Promise<Header> {
    return this.#send(() => super.revokeLease(id));
  }

  override async close(): Promise<void> {}

  #later(ms: number, run: () => void): void {
    this.#clock.wakeAt(this.#clock.now() + ms, run);
  }

  async #count<T>(request: () => Promise<T>): Promise<T> {
    this.pending++;
    try {
      return await request();
    } finally {
      this.pending--;
    }
  }

  #send<T>(request: () => Promise<T>): Promise<T> {
    const arrive = (): Promise<T> => this.#count(request);
    const again = (): void => {
      this.#later(this.#random.next() * LATE_MS_MAX, () => void arrive().catch(() => {}));
    };
    const answer = new Promise<T>((resolve, reject) => {
      const giveUp = (): void =>
        this.#later(GIVE_UP_MS, () =>
          reject(new HoldfastError('unavailable', 'no answer', { outcome: 'unknown' })),
        );
      if (this.#random.chance(LOSS_RATE)) {
        giveUp();
        return;
      }
      this.#later(this.#random.next() * DELAY_MS_MAX, () => {
        const answered = arrive();
        if (this.#random.chance(LOSS_RATE)) {
          answered.catch(() => {});
          giveUp();
        } else answered.then(resolve, reject);
      });
    });
    answer.then(again, again);
    return answer;
  }
}
