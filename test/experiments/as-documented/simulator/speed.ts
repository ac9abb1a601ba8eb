/** Measures the simulator's speed. It uses CPU time, because other programs may be running. */

import { seededRandom } from '../../../../packages/holdfast/src/base/random.ts';
import { CATALOG, findAlgorithm } from '../../../../packages/simulator/src/catalog.ts';
import { simulate } from '../../../../packages/simulator/src/simulate.ts';
import { constant, exponential, uniform } from '../../../../packages/simulator/src/world/laws.ts';
import { links } from '../../../../packages/simulator/src/world/network.ts';
import { randomFaults } from '../../../../packages/simulator/src/world/random-faults.ts';
import type { Setup } from '../../../../packages/simulator/src/world/setup.ts';
import { World } from '../../../../packages/simulator/src/world/world.ts';

const EVENTS_PER_S_MIN = 1_000_000;
const CHECKED_EVENTS_PER_S_MIN = 300_000;
const MINUTES_S_MAX = 10;

const MEMBERS = 5;
const EVENTS = 300_000;
const MINUTES = 1_000;

export interface Speed {
  /** The event rate across all algorithms, without safety checks. */
  readonly eventsPerSecond: number;
  readonly checkedEventsPerSecond: number;
  /** The CPU time it takes to simulate five members for one minute, with 1,000 different seeds. */
  readonly minutesSeconds: number;
}

export function isFastEnough(speed: Speed): boolean {
  return (
    speed.eventsPerSecond >= EVENTS_PER_S_MIN &&
    speed.checkedEventsPerSecond >= CHECKED_EVENTS_PER_S_MIN &&
    speed.minutesSeconds <= MINUTES_S_MAX
  );
}

export function measureSpeed(): Speed {
  const busy = CATALOG.filter(({ sizes, purpose }) => !sizes && purpose === 'lock').map(
    ({ make }): Setup => ({
      algorithm: make(100, MEMBERS),
      members: MEMBERS,
      medium: links({ delayMs: exponential(1, 1) }),
      workload: { requests: 'each-member', thinkMs: exponential(50), holdMs: constant(2) },
      resource: { delayMs: constant(1), checksTokens: true },
      seed: 1,
    }),
  );
  const perSecond = (run: (setup: Setup) => number): number => {
    // Warm up the JIT compiler before measuring.
    for (const setup of busy) run(setup);
    let events = 0;
    const seconds = secondsOf(() => {
      for (const setup of busy) events += run(setup);
    });
    return Math.round(events / seconds);
  };
  return {
    eventsPerSecond: perSecond((setup) => {
      const world = new World(setup, { group() {} });
      while (world.events < EVENTS && world.step());
      return world.events;
    }),
    checkedEventsPerSecond: perSecond((setup) => simulate(setup, { entries: EVENTS / 50 }).events),
    minutesSeconds: secondsOf(() => {
      for (let seed = 1; seed <= MINUTES; seed++) simulate(minuteOf(seed), { untilMs: 60_000 });
    }),
  };
}

/**
 * Sets up five members that share a majority lease, with three random faults. Each member briefly
 * takes the lock about once a second.
 */
function minuteOf(seed: number): Setup {
  const plan = { kinds: ['crash', 'pause', 'partition'], members: MEMBERS, count: 3 } as const;
  return {
    algorithm: findAlgorithm('PaxosLease').make(200, MEMBERS),
    members: MEMBERS,
    medium: links({ delayMs: uniform(1, 10) }),
    workload: { requests: 'each-member', thinkMs: exponential(1_000), holdMs: uniform(50, 150) },
    resource: { delayMs: constant(1), checksTokens: true },
    faults: randomFaults({ ...plan, untilMs: 50_000 }, seededRandom(seed)),
    seed,
  };
}

function secondsOf(callback: () => void): number {
  const before = process.cpuUsage().user;
  callback();
  return (process.cpuUsage().user - before) / 1e6;
}
