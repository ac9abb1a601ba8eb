/**
 * Simulates the network between a process and the backend. It delays and drops requests and
 * responses, delivers requests after the sender times out, breaks streams, and can be partitioned.
 */

import { type ManualClock, sleep } from '../../../packages/holdfast/src/base/clock.ts';
import type { Random } from '../../../packages/holdfast/src/base/random.ts';
import { lost } from '../../../packages/holdfast/src/testing/injector.ts';
import type { ProcessClock } from './process-clock.ts';
import type { Route } from './routes.ts';

export interface NetworkConditions {
  /** The maximum delay in one direction. */
  readonly delayMsMax: number;
  /** The probability of losing a message, applied separately to each request and each response. */
  readonly lossRate: number;
  /** The probability that a request arrives only long after its sender has timed out. */
  readonly lateRate: number;
  /** The probability that a stream breaks, for each item. */
  readonly breakRate: number;
}

export const GOOD_CONDITIONS: NetworkConditions = {
  delayMsMax: 2,
  lossRate: 0,
  lateRate: 0,
  breakRate: 0,
};

/** How long a sender waits for a response. */
const TIMEOUT_MS = 1_500;
const LATE_MS_MAX = 20_000;

const FAULTS = [
  'lost requests',
  'lost responses',
  'late requests',
  'repeated requests',
  'broken streams',
  'pauses',
  'partitions',
] as const;
export type Fault = (typeof FAULTS)[number];

/**
 * Counts the faults that actually occurred, so that a test can't pass without any being injected.
 */
export class FaultCounts {
  readonly counts = Object.fromEntries(FAULTS.map((fault) => [fault, 0])) as Record<Fault, number>;

  /** Whether every kind of fault occurred, apart from those in `except`. */
  hasAll(...except: readonly Fault[]): boolean {
    return FAULTS.every((fault) => this.counts[fault] > 0 || except.includes(fault));
  }
}

interface NetworkOptions {
  readonly world: ManualClock;
  readonly process: ProcessClock;
  readonly random: Random;
  readonly faults: FaultCounts;
}

export class Network implements Route {
  conditions: NetworkConditions;
  /** While true, the network delivers nothing. */
  partitioned = false;
  readonly #options: NetworkOptions;

  constructor(conditions: NetworkConditions, options: NetworkOptions) {
    this.conditions = conditions;
    this.#options = options;
  }

  async send<T>(request: () => Promise<T>): Promise<T> {
    const { lossRate, lateRate, delayMsMax } = this.conditions;
    const isLate = this.#strikes('late requests', lateRate);
    if (isLate || this.#strikes('repeated requests', lateRate))
      this.#travel(LATE_MS_MAX)
        .then(() => request())
        .catch(() => {});
    await this.#travel(delayMsMax);
    if (isLate || this.partitioned || this.#strikes('lost requests', lossRate))
      return await this.#timeOut();
    return await request().finally(() =>
      this.#strikes('lost responses', lossRate) ? this.#timeOut() : this.#arrive(),
    );
  }

  async receive(): Promise<void> {
    await this.#arrive();
    if (this.partitioned || this.#strikes('broken streams', this.conditions.breakRate))
      throw lost('the stream broke');
  }

  #strikes(fault: Fault, rate: number): boolean {
    const { random, faults } = this.#options;
    if (!random.chance(rate)) return false;
    faults.counts[fault]++;
    return true;
  }

  #travel(msMax: number): Promise<void> {
    return sleep(this.#options.world, this.#options.random.next() * msMax);
  }

  async #arrive(): Promise<void> {
    await this.#travel(this.conditions.delayMsMax);
    await new Promise<void>((resolve) => this.#options.process.deliver(resolve));
  }

  async #timeOut(): Promise<never> {
    await sleep(this.#options.process, TIMEOUT_MS);
    throw lost('no response');
  }
}
