/**
 * A deterministic simulation of several processes and one backend, in virtual time and from one
 * seed. It runs the real primitives on the real memory backend.
 */

import { setImmediate as nextTurn } from 'node:timers/promises';
import { etcdBackend } from '../../../packages/etcd/src/backend/backend.ts';
import type { Kv } from '../../../packages/etcd/src/kv/contract.ts';
import { createFakeKv } from '../../../packages/etcd/test/kv/fake-kv.ts';
import type { Backend } from '../../../packages/holdfast/src/backend/contract.ts';
import { openMemoryBackend } from '../../../packages/holdfast/src/backend/memory.ts';
import { ManualClock, sleep } from '../../../packages/holdfast/src/base/clock.ts';
import { type Random, seededRandom } from '../../../packages/holdfast/src/base/random.ts';
import { LockClient } from '../../../packages/holdfast/src/client/client.ts';
import { FaultCounts, GOOD_CONDITIONS, Network, type NetworkConditions } from './network.ts';
import { ProcessClock } from './process-clock.ts';
import { RoutedBackend, RoutedKv } from './routes.ts';

/** Chooses which backend to simulate and which bugs to plant. */
export interface Setup {
  /**
   * With `etcd`, each process runs the etcd adapter, and the simulated network sits between the
   * adapter and the store. Defaults to `memory`.
   */
  readonly backend?: 'memory' | 'etcd' | undefined;
  /** Collects counts of the faults that occur during the run. */
  readonly faults?: FaultCounts | undefined;
  /** Plants a bug into a client. */
  readonly wrap?: ((backend: Backend, clock: ProcessClock) => Backend) | undefined;
  /** Plants a bug in the memory backend, on the server's side of the network. */
  readonly wrapStore?: ((backend: Backend) => Backend) | undefined;
  /** Plants a bug into the etcd adapter. */
  readonly wrapKv?: ((kv: Kv) => Kv) | undefined;
  /** Plants a bug where clocks don't count the time that a process is paused. */
  readonly clocksStopInPause?: boolean | undefined;
}

export interface WorldOptions extends Setup {
  readonly seed: number;
  readonly ttlMs: number;
  readonly processes: number;
  readonly conditions: NetworkConditions;
  /** The clock drift that sessions allow for. The simulated clocks drift by up to this much. */
  readonly drift: number;
}

export interface SimulatedProcess {
  readonly name: string;
  readonly clock: ProcessClock;
  readonly network: Network;
  readonly client: LockClient;
  readonly random: Random;
}

export class SimulatedWorld {
  readonly clock: ManualClock;
  readonly random: Random;
  /** Direct access to the backend, without any faults. */
  readonly backend: Backend;
  /** The store beneath the etcd adapter. */
  readonly kv: Kv | undefined;
  readonly faults: FaultCounts;
  readonly processes: readonly SimulatedProcess[];
  readonly options: WorldOptions;
  readonly violations: string[] = [];
  readonly #checks: (() => boolean)[] = [];
  steps = 0;

  static async open(options: WorldOptions): Promise<SimulatedWorld> {
    const random = seededRandom(options.seed);
    const clock = new ManualClock();
    const kv = options.backend === 'etcd' ? createFakeKv({ clock }) : undefined;
    return new SimulatedWorld(options, { clock, random }, kv);
  }

  private constructor(
    options: WorldOptions,
    { clock, random }: { clock: ManualClock; random: Random },
    kv: Kv | undefined,
  ) {
    this.options = options;
    this.clock = clock;
    this.random = random;
    this.kv = kv;
    this.faults = options.faults ?? new FaultCounts();
    const time = { clock, random: random.fork() };
    this.backend = kv ? etcdBackend(kv, time) : openMemoryBackend(time);
    this.processes = Array.from({ length: options.processes }, (_, i) => this.#process(`p${i}`));
  }

  #process(name: string): SimulatedProcess {
    const {
      drift,
      ttlMs,
      conditions,
      wrap = unchanged,
      wrapStore = unchanged,
      wrapKv = unchanged,
      clocksStopInPause = false,
    } = this.options;
    const random = this.random.fork();
    // Slow clocks stay within the declared drift, or a holder would outlive its lease. Fast ones
    // may exceed it a little.
    const rate = 1 - drift * 0.98 + random.next() * drift * 2;
    const clock = new ProcessClock(this.clock, rate, clocksStopInPause);
    const network = new Network(conditions, {
      world: this.clock,
      process: clock,
      random: random.fork(),
      faults: this.faults,
    });
    const backend = this.kv
      ? etcdBackend(wrapKv(new RoutedKv(this.kv, network)), { clock, random: random.fork() })
      : new RoutedBackend(wrapStore(this.backend), network);
    const log = (): void => {};
    const options = { clock, random: random.fork(), ttl: ttlMs, drift, holder: name, log };
    return { name, clock, network, client: new LockClient(wrap(backend, clock), options), random };
  }

  /**
   * Adds a check that runs after every step. It calls `violate`, and returns whether it sent
   * requests.
   */
  check(check: () => boolean): void {
    this.#checks.push(check);
  }

  violate(what: string): void {
    if (this.violations.length < 20) {
      this.violations.push(
        `seed ${this.options.seed}, ${Math.round(this.clock.now())} ms: ${what}`,
      );
    }
  }

  /** Advances time from timer to timer, until `untilMs` or until `done` returns true. */
  async run(untilMs: number, done: () => boolean = () => false): Promise<void> {
    await nextTurn();
    for (;;) {
      // The backend and a closing client sometimes yield for a turn.
      if (this.clock.nextAlarmAt() !== this.clock.now()) await nextTurn();
      const next = this.clock.nextAlarmAt();
      if (next === undefined || next > untilMs || done()) break;
      this.clock.advanceTo(next);
      await nextTurn();
      this.steps++;
      let asked = false;
      for (const check of this.#checks) asked = check() || asked;
      // Let the requests that a check has sent complete before time advances.
      if (asked) await nextTurn();
    }
  }

  /** Ends all faults: resets the networks and resumes paused processes. */
  stopFaults(): void {
    for (const { network, clock } of this.processes) {
      network.conditions = GOOD_CONDITIONS;
      network.partitioned = false;
      if (clock.paused) clock.resume();
    }
  }

  /** Pauses and partitions processes at random, independently of each other, until `untilMs`. */
  startFaults(untilMs: number): void {
    const { ttlMs } = this.options;
    for (const process of this.processes) {
      void this.#injectFaults(process, process.random.fork(), untilMs, ttlMs);
    }
  }

  async #injectFaults(
    { clock, network }: SimulatedProcess,
    random: Random,
    untilMs: number,
    ttlMs: number,
  ): Promise<void> {
    for (;;) {
      await sleep(this.clock, ttlMs * (0.5 + random.next() * 8));
      if (this.clock.now() >= untilMs) return;
      const lengthMs = ttlMs * random.next() * random.pick([0.2, 1, 2.5]);
      if (random.chance(0.5)) {
        this.faults.counts.pauses++;
        clock.pause();
        await sleep(this.clock, lengthMs);
        if (clock.paused) clock.resume();
      } else {
        this.faults.counts.partitions++;
        network.partitioned = true;
        await sleep(this.clock, lengthMs);
        network.partitioned = false;
      }
    }
  }

  async dispose(): Promise<void> {
    const closing = Promise.all(this.processes.map(({ client }) => client.close()));
    let closed = false;
    void closing.then(() => {
      closed = true;
    });
    await this.run(this.clock.now() + this.options.ttlMs * 100 + 600_000, () => closed);
    await this.backend.close();
  }
}

function unchanged<T>(value: T): T {
  return value;
}
