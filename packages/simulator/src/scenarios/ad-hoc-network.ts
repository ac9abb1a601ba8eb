/**
 * A mobile ad hoc network (MANET) where phones move, join, and leave while a token circulates. For
 * a given seed, the ring and the tree see the same movement and outages.
 */
import { seededRandom } from '../../../holdfast/src/base/random.ts';
import { mobileToken, RING, type Topology, TREE } from '../algorithms/mobile-token.ts';
import { constant, uniform } from '../world/laws.ts';
import { links } from '../world/network.ts';
import { randomWalks } from '../world/places.ts';
import { randomFaults } from '../world/random-faults.ts';
import type { Fault, Setup } from '../world/setup.ts';
import { meanWaitMs, staleWrites, stuckMembers } from './metrics.ts';
import type { Scenario, Variant } from './scenario.ts';

const members = 16;
const sideMeters = 100;
export const CHURN_MS = 60_000;

/**
 * Sets up moving phones that leave without warning, possibly with the token, and later come back.
 */
function walk(topology: Topology, seed: number): Setup {
  const places = randomWalks({ members, sideMeters, metersPerSecond: 2, seed });
  return {
    algorithm: mobileToken(topology, { responseTimeoutMs: 100, roundMs: 2_000 }),
    members,
    medium: links({ delayMs: constant(20) }),
    area: { places, sideMeters, rangeMeters: 45 },
    workload: { requests: 'each-member', thinkMs: uniform(0, 4_000), holdMs: constant(80) },
    resource: { delayMs: constant(1), checksTokens: true },
    faults: randomFaults(
      { kinds: ['crash'], members, untilMs: CHURN_MS, count: 6 },
      seededRandom(seed),
    ),
    seed,
  };
}

/** Like `walk`, except that the last phone joins late. */
export function churn(topology: Topology, seed: number): Setup {
  const setup = walk(topology, seed);
  const lateJoin: Fault[] = [
    { atMs: 0, type: 'crash', member: members - 1 },
    { atMs: 5_000, type: 'restart', member: members - 1, memory: 'kept' },
  ];
  return { ...setup, faults: [...lateJoin, ...setup.faults!] };
}

function circulate(name: string, topology: Topology): Variant {
  return {
    name,
    setup: (seed) => walk(topology, seed),
    untilMs: CHURN_MS,
    isTraced: true,
    runs: 10,
    metrics: [
      {
        what: 'Links set up per minute',
        unit: 'count',
        measure: ({ trace }) =>
          trace.filter((event) => event.type === 'send' && event.message.type === 'ACCEPT').length,
      },
      { what: 'Mean wait for the token', unit: 'ms', measure: meanWaitMs },
      staleWrites('Stale writes accepted', 0),
      stuckMembers('Phones stuck waiting'),
    ],
  };
}

export const adHocNetwork: Scenario = {
  name: 'ad-hoc-network',
  title: 'Mobile ad hoc network (MANET)',
  statement:
    "Phones move, join, and leave while a token circulates. A tree replaces a broken link with a single new one, but the token crosses every link twice per round. A ring's round is shorter, but it takes many more new links to repair.",
  variants: [circulate('Tree', TREE), circulate('Ring', RING)],
};
