/** Phones that walk about, join and leave while a token circulates. A seed gives ring and tree the same walks and absences. */
import { seededRandom } from '../../../holdfast/src/base/random.ts';
import { mobileToken, RING, type Topology, TREE } from '../algorithms/mobile-token.ts';
import { constant, uniform } from '../world/laws.ts';
import { links } from '../world/network.ts';
import { randomWalks } from '../world/places.ts';
import { randomFaults } from '../world/random-faults.ts';
import type { Fault, Setup } from '../world/setup.ts';
import { meanWaitMs, type Scenario, type Variant } from './scenario.ts';

const members = 16;
const sideMeters = 100;
export const CHURN_MS = 60_000;

/** Phones leave without notice, perhaps with the token, and come back. */
function walk(topology: Topology, seed: number): Setup {
  const places = randomWalks({ members, sideMeters, metersPerSecond: 2, seed });
  return {
    algorithm: mobileToken(topology, { answerWithinMs: 100, roundMs: 2_000 }),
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

/** The same walk, but the last phone joins late. */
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
    predictions: [
      {
        what: 'new links in a minute',
        unit: 'count',
        measure: ({ trace }) =>
          trace.filter((event) => event.type === 'send' && event.message.type === 'ACCEPT').length,
      },
      { what: 'mean wait for the token', unit: 'ms', measure: meanWaitMs },
      {
        what: 'late writes accepted',
        unit: 'count',
        theory: 0,
        isLimit: true,
        measure: ({ exclusion }) => exclusion.staleEffects.length,
      },
    ],
  };
}

export const adHocNetwork: Scenario = {
  name: 'ad-hoc-network',
  title: 'Phones in an ad-hoc network',
  statement:
    'Phones walk about, join and leave while a token circulates. A tree replaces a broken link with one new link, but the token travels each link twice. A ring has the shorter way, but needs more new links to close again.',
  variants: [circulate('Tree', TREE), circulate('Ring', RING)],
};
