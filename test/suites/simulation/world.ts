/**
 * A deterministic simulation of several processes and one authority, in virtual time and from one
 * seed. It runs the real recipes on the real memory engine.
 */
import { setImmediate as nextTurn } from 'node:timers/promises';
import { ManualClock, sleep } from '../../../src/base/clock.ts';
import { type Random, seededRandom } from '../../../src/base/random.ts';
import { Client } from '../../../src/client/client.ts';
import type { Kv } from '../../../src/kv/contract.ts';
import { openMemoryKv } from '../../../src/kv/memory/kv.ts';
import { GOOD_CONDITIONS, Network, type NetworkConditions } from './network.ts';
import { ProcessClock } from './process-clock.ts';

/** Wraps the engine of a process. Used to plant bugs without changing the recipes. */
export type WrapEngine = (engine: Kv, process: ProcessClock) => Kv;

export interface WorldOptions {
  readonly seed: number;
  readonly ttlMs: number;
  readonly processes: number;
  readonly conditions: NetworkConditions;
  /** The clock drift that sessions allow for. The simulated clocks drift by up to this much. */
  readonly drift: number;
  readonly wrap?: WrapEngine | undefined;
  /** The clock of a process does not count its pauses, like CLOCK_MONOTONIC while a machine sleeps. */
  readonly clocksStopInPause?: boolean | undefined;
}

export interface SimulatedProcess {
  readonly name: string;
  readonly clock: ProcessClock;
  readonly network: Network;
  readonly client: Client;
  readonly random: Random;
}

export class SimulatedWorld {
  readonly clock: ManualClock;
  readonly random: Random;
  readonly engine: Kv;
  readonly processes: readonly SimulatedProcess[];
  readonly options: WorldOptions;
  readonly violations: string[] = [];
  readonly #checks: (() => boolean)[] = [];
  steps = 0;

  static async open(options: WorldOptions): Promise<SimulatedWorld> {
    const random = seededRandom(options.seed);
    const clock = new ManualClock();
    const engine = await openMemoryKv({ clock, random: random.fork() });
    return new SimulatedWorld(options, clock, random, engine);
  }

  private constructor(options: WorldOptions, clock: ManualClock, random: Random, engine: Kv) {
    this.options = options;
    this.clock = clock;
    this.random = random;
    this.engine = engine;
    this.processes = Array.from({ length: options.processes }, (_, i) => this.#process(`p${i}`));
  }

  #process(name: string): SimulatedProcess {
    const { drift, ttlMs, conditions, wrap, clocksStopInPause = false } = this.options;
    const random = this.random.fork();
    // Slow clocks stay within the declared drift, or a holder would outlive its lease. Fast ones may exceed it a little.
    const rate = 1 - drift * 0.98 + random.next() * drift * 2;
    const clock = new ProcessClock(this.clock, rate, clocksStopInPause);
    const network = new Network(this.engine, this.clock, clock, random.fork(), conditions);
    const engine = wrap ? wrap(network, clock) : network;
    const log = (): void => {};
    const options = { clock, random: random.fork(), ttl: ttlMs, drift, holder: name, log };
    return { name, clock, network, client: new Client(engine, options), random };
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
      const next = this.clock.nextAlarmAt();
      if (next === undefined || next > untilMs || done()) break;
      this.clock.advanceTo(next);
      await nextTurn();
      this.steps++;
      let asked = false;
      for (const check of this.#checks) asked = check() || asked;
      // The requests of a check must be answered before time advances.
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
        clock.pause();
        await sleep(this.clock, lengthMs);
        if (clock.paused) clock.resume();
      } else {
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
    await this.engine.close();
  }
}
