/**
 * Simulates processes that share one schedule, under pauses, partitions, and lost and late messages. Each tick writes
 * a bill. Afterwards every tick must be reported, and no tick may have two bills.
 */

import { sleep } from '../../../../packages/holdfast/src/base/clock.ts';
import { type Random, seededRandom } from '../../../../packages/holdfast/src/base/random.ts';
import {
  parseState,
  reportsPrefix,
  stateKey,
} from '../../../../packages/holdfast/src/client/schedule/records.ts';
import type { ScheduleOptions } from '../../../../packages/holdfast/src/client/schedule/scheduler.ts';
import type { TickReport } from '../../../../packages/holdfast/src/client/schedule/state.ts';
import { parseReport } from '../../../../packages/holdfast/src/client/schedule/store.ts';
import type { Tick } from '../../../../packages/holdfast/src/client/schedule/tick.ts';
import type { Engine } from '../../../../packages/holdfast/src/engine/contract.ts';
import { GOOD_CONDITIONS, type NetworkConditions } from '../../../suites/simulation/network.ts';
import {
  type Setup,
  type SimulatedProcess,
  SimulatedWorld,
} from '../../../suites/simulation/world.ts';

export interface Simulation extends Pick<Setup, 'faults'> {
  readonly seed: number;
  readonly ticks: number;
  readonly options?: ScheduleOptions;
  /** The planted fault: a job is triggered, but its start and its end are not recorded where the bill is written. */
  readonly isUnrecorded?: boolean;
  /** One fault in the leader, this many steps after its tick is due, instead of random ones. */
  readonly faultAtStep?: number;
}

export interface SimulationResult {
  readonly violations: readonly string[];
  readonly ticks: number;
  readonly bills: number;
  readonly skipped: number;
  readonly takenOver: number;
}

const TTL_MS = 10_000;
const EVERY_MS = 20_000;
const CRON = '*/20 * * * * *';

export async function simulate(simulation: Simulation): Promise<SimulationResult> {
  const { seed, ticks, faultAtStep } = simulation;
  const chance = seededRandom(seed ^ 0xc0de);
  const world = await SimulatedWorld.open({
    seed,
    faults: simulation.faults,
    ttlMs: TTL_MS,
    processes: 5,
    drift: 0.05,
    conditions: faultAtStep === undefined ? badConditions(chance) : GOOD_CONDITIONS,
  });
  const works = faultAtStep === undefined ? [100, 5_000, 15_000] : [100];
  const bills = new Bills(works, simulation.isUnrecorded ?? false);
  const beginMs = world.clock.wall();
  for (const process of world.processes) {
    const { client } = process;
    client.schedule(
      'billing',
      CRON,
      (tick) => bills.write(process, tick),
      simulation.options ?? {},
    );
  }
  const history = recordHistory(world.engine);
  const endMs = world.clock.now() + ticks * EVERY_MS;
  if (faultAtStep === undefined) world.startFaults(endMs);
  else await breakLeader(world, faultAtStep);
  await world.run(endMs);
  world.stopFaults();
  const untilMs = world.clock.wall();
  // Attempts that were lost, and requests that arrive late, end within this time.
  await world.run(world.clock.now() + 12 * TTL_MS);
  const reports = await history.end();
  check(world, bills, reports, { beginMs, untilMs });
  await world.dispose();
  return {
    violations: world.violations,
    ticks,
    bills: bills.counts.size,
    skipped: reports.filter(({ state }) => state === 'skipped').length,
    takenOver: reports.filter(({ takenOver }) => takenOver).length,
  };
}

/** Collects all reports, the newest first. The store keeps only some of them. */
function recordHistory(engine: Engine): { end(): Promise<TickReport[]> } {
  const reports = new Map<string, TickReport>();
  const ended = new AbortController();
  const reading = (async () => {
    for await (const { records } of engine.followRecords(
      reportsPrefix('', 'billing'),
      ended.signal,
    )) {
      for (const record of records) reports.set(record.key, parseReport(record));
    }
  })();
  return {
    async end() {
      ended.abort();
      await reading;
      return [...reports].sort(([a], [b]) => (a < b ? 1 : -1)).map(([, report]) => report);
    },
  };
}

function badConditions(chance: Random): NetworkConditions {
  return {
    delayMsMax: chance.pick([1, 20, TTL_MS / 8]),
    lossRate: chance.pick([0.005, 0.02, 0.15]),
    lateRate: chance.pick([0.005, 0.01, 0.05]),
    breakRate: chance.pick([0.005, 0.05]),
  };
}

/** Where the bills are written. All processes reach it, also while they cannot reach the engine. */
class Bills {
  readonly counts = new Map<string, number>();
  #mark = 0;
  readonly #worksMs: readonly number[];
  readonly #isUnrecorded: boolean;

  constructor(worksMs: readonly number[], isUnrecorded: boolean) {
    this.#worksMs = worksMs;
    this.#isUnrecorded = isUnrecorded;
  }

  async write(process: SimulatedProcess, tick: Tick): Promise<void> {
    if (!this.#isUnrecorded) {
      this.#admit(tick);
      if (this.counts.has(tick.id)) return;
    }
    await sleep(process.clock, process.random.next() * process.random.pick(this.#worksMs));
    // The bill and the end of the job are one step, as in a transaction.
    if (!this.#isUnrecorded) this.#admit(tick);
    this.counts.set(tick.id, (this.counts.get(tick.id) ?? 0) + 1);
  }

  /** Stands in for a guard, whose disk has no place in simulated time. */
  #admit({ token, ensureHeld }: Tick): void {
    ensureHeld();
    if (token < this.#mark) throw new Error(`stale: token ${token} < mark ${this.#mark}`);
    this.#mark = token;
  }
}

/** Pauses or cuts off the process that triggers the first tick, so many steps after the tick was due. */
async function breakLeader(world: SimulatedWorld, steps: number): Promise<void> {
  const dueMs = world.clock.now() + EVERY_MS - (world.clock.wall() % EVERY_MS);
  await world.run(dueMs - 1);
  const { items } = await world.engine.records({ exactly: [stateKey('', 'billing')] });
  const { by } = parseState(items[0]!);
  const leader = world.processes.find(({ name }) => name === by)!;
  const untilStep = world.steps + steps;
  await world.run(dueMs + EVERY_MS / 2, () => world.steps >= untilStep);
  const isPause = steps % 2 === 0;
  if (isPause) leader.clock.pause();
  else leader.network.partitioned = true;
  world.clock.wakeAt(world.clock.now() + 3 * TTL_MS, () => {
    if (isPause) leader.clock.resume();
    else leader.network.partitioned = false;
  });
}

function check(
  world: SimulatedWorld,
  bills: Bills,
  reports: readonly TickReport[],
  { beginMs, untilMs }: { readonly beginMs: number; readonly untilMs: number },
): void {
  for (const [id, count] of bills.counts) {
    if (count > 1) world.violate(`${id} was billed ${count} times`);
  }
  const byTick = new Map(reports.map((report) => [report.atMs, report]));
  const periods = reports.filter(({ untilMs: lastMs }) => lastMs !== undefined);
  // The first tick may be due before the schedule was stored.
  const firstMs = Math.min(...byTick.keys());
  if (firstMs > beginMs + 10 * EVERY_MS) world.violate('the first ticks are missing');
  for (let atMs = firstMs; atMs <= untilMs; atMs += EVERY_MS) {
    const report =
      byTick.get(atMs) ?? periods.find((one) => one.atMs < atMs && atMs <= one.untilMs!);
    const id = `billing/${new Date(atMs).toISOString()}`;
    if (!report) world.violate(`${id} is neither done nor reported`);
    else if (report.state === 'done' && !bills.counts.has(id)) {
      world.violate(`${id} is reported as done without a bill`);
    }
  }
}
