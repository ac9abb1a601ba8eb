/**
 * Simulates processes that share one schedule, under pauses, partitions, and lost and late
 * messages. Each run writes a bill. No run may be billed twice, every run that began must be billed
 * or reported as failed, and runs must resume after the faults.
 */

import type { Backend } from '../../../../packages/holdfast/src/backend/contract.ts';
import { sleep } from '../../../../packages/holdfast/src/base/clock.ts';
import { type Random, seededRandom } from '../../../../packages/holdfast/src/base/random.ts';
import {
  parseRecord,
  runId,
  scheduleKey,
} from '../../../../packages/holdfast/src/client/schedule/record.ts';
import type { ScheduledRun } from '../../../../packages/holdfast/src/client/schedule/scheduled-run.ts';
import { GOOD_CONDITIONS, type NetworkConditions } from '../../../suites/simulation/network.ts';
import {
  type Setup,
  type SimulatedProcess,
  SimulatedWorld,
} from '../../../suites/simulation/world.ts';

export interface Simulation extends Pick<Setup, 'faults'> {
  readonly seed: number;
  readonly runs: number;
  /** True for the control, whose resource checks neither fencing tokens nor run IDs. */
  readonly isUnguarded?: boolean;
  /** If set, the only fault hits the lock holder, this many steps after the first run is due. */
  readonly faultAtStep?: number;
}

export interface SimulationResult {
  readonly violations: readonly string[];
  readonly bills: number;
  readonly takenOver: number;
}

const TTL_MS = 10_000;
const EVERY_MS = 20_000;
const CRON = '*/20 * * * * *';

export async function simulate(simulation: Simulation): Promise<SimulationResult> {
  const { seed, runs, faultAtStep } = simulation;
  const chance = seededRandom(seed ^ 0xc0de);
  const world = await SimulatedWorld.open({
    seed,
    faults: simulation.faults,
    ttlMs: TTL_MS,
    processes: 5,
    drift: 0.05,
    conditions: faultAtStep === undefined ? badConditions(chance) : GOOD_CONDITIONS,
  });
  const durationsMs = faultAtStep === undefined ? [100, 5_000, 15_000] : [100];
  const bills = new Bills(durationsMs, simulation.isUnguarded ?? false);
  for (const process of world.processes)
    process.client.schedule('billing', CRON, (run) => bills.write(process, run));
  const failures = collectFailures(world.backend);
  const endMs = world.clock.now() + runs * EVERY_MS;
  if (faultAtStep === undefined) world.startFaults(endMs);
  else await breakHolder(world, faultAtStep);
  await world.run(endMs);
  world.stopFaults();
  const begun = [...bills.begun];
  // Leave enough time for interrupted attempts to be taken over and for late requests to arrive.
  await world.run(world.clock.now() + 12 * TTL_MS);
  const failed = await failures.end();
  for (const [id, count] of bills.counts)
    if (count > 1) world.violate(`${id} was billed ${count} times`);
  for (const id of begun)
    if (!bills.counts.has(id) && !failed.has(id))
      world.violate(`${id} began, and was never finished`);
  if ([...bills.counts.keys()].every((id) => begun.includes(id)))
    world.violate("runs didn't resume after the faults");
  await world.dispose();
  return {
    violations: world.violations,
    bills: bills.counts.size,
    takenOver: bills.takenOver.size,
  };
}

/** Collects the IDs of the runs that failed because they were interrupted too many times. */
function collectFailures(backend: Backend): { end(): Promise<Set<string>> } {
  const ids = new Set<string>();
  const ended = new AbortController();
  const reading = (async () => {
    for await (const { records } of backend.followRecords(scheduleKey('', 'billing'), ended.signal))
      for (const { lastRun } of records.map(parseRecord))
        if (lastRun?.error?.includes('interrupted'))
          ids.add(runId('billing', lastRun.scheduledAtMs));
  })();
  return {
    async end() {
      ended.abort();
      await reading;
      return ids;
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

/** Stores the bills. Every process can reach it, even while cut off from the backend. */
class Bills {
  readonly counts = new Map<string, number>();
  readonly begun = new Set<string>();
  readonly takenOver = new Set<string>();
  #mark = 0;
  readonly #durationsMs: readonly number[];
  readonly #isUnguarded: boolean;

  constructor(durationsMs: readonly number[], isUnguarded: boolean) {
    this.#durationsMs = durationsMs;
    this.#isUnguarded = isUnguarded;
  }

  async write(process: SimulatedProcess, run: ScheduledRun): Promise<void> {
    this.begun.add(run.id);
    if (run.attempt > 1) this.takenOver.add(run.id);
    if (!this.#isUnguarded) {
      this.#checkToken(run);
      if (this.counts.has(run.id)) return;
    }
    await sleep(process.clock, process.random.next() * process.random.pick(this.#durationsMs));
    // Check the token and write the bill in one atomic step, as a transaction would.
    if (!this.#isUnguarded) this.#checkToken(run);
    this.counts.set(run.id, (this.counts.get(run.id) ?? 0) + 1);
  }

  /**
   * Checks the fencing token like a guard. A real guard needs disk I/O, which doesn't work in
   * simulated time.
   */
  #checkToken({ token, ensureHeld }: ScheduledRun): void {
    ensureHeld();
    if (token < this.#mark)
      throw new Error(
        `Stale fencing token ${token}: this resource has already seen token ${this.#mark}`,
      );
    this.#mark = token;
  }
}

/** Pauses or cuts off the process that holds the lock, or the first process if none does. */
async function breakHolder(world: SimulatedWorld, steps: number): Promise<void> {
  const dueMs = world.clock.now() + EVERY_MS - (world.clock.wall() % EVERY_MS);
  await world.run(dueMs - 1);
  const untilStep = world.steps + steps;
  await world.run(dueMs + EVERY_MS / 2, () => world.steps >= untilStep);
  const { items } = await world.backend.queues({ exactly: ['billing'] });
  const holder = items[0]?.holders[0]?.holder;
  const victim = world.processes.find(({ name }) => name === holder) ?? world.processes[0]!;
  const isPause = steps % 2 === 0;
  if (isPause) victim.clock.pause();
  else victim.network.partitioned = true;
  world.clock.wakeAt(world.clock.now() + 3 * TTL_MS, () => {
    if (isPause) victim.clock.resume();
    else victim.network.partitioned = false;
  });
}
