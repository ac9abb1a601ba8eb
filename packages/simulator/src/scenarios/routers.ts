/**
 * An active router and a standby. Shows what happens when machines fail, and when only the cable
 * between the routers does.
 */
import { bully } from '../algorithms/bully.ts';
import { PAIR } from '../algorithms/pair-with-witness.ts';
import { paxosLease } from '../algorithms/paxos-lease.ts';
import { type Algorithm, allMembers } from '../machine.ts';
import { quorumAvailability, witnessAvailability } from '../theory/forms.ts';
import { constant } from '../world/laws.ts';
import { type Delay, LOST, links } from '../world/network.ts';
import { endsWithLeader, holdersAtOnce } from './metrics.ts';
import { combination, type Metric, type Scenario, type Variant } from './scenario.ts';

const lease = { ttlMs: 3_000, renewEveryMs: 1_000, retryAfterMs: 100 };
const FAILURE_MS = 1_500;
/** When the run ends. By then, any lease from before the failure has expired. */
const UNTIL_MS = 8_000;
/** Each machine is up three quarters of the time. */
const PARTS = 4;
const UP = 1 - 1 / PARTS;

function failing(algorithm: Algorithm, members: number): Variant['setup'] {
  return (seed) => ({
    algorithm,
    members,
    seed,
    workload: PAIR,
    medium: links({ delayMs: constant(1) }),
    faults: allMembers({ members })
      // Shift the members so that only router 1 fails in the first run. If there's a witness,
      // that's the active router.
      .filter((member) => combination(seed, (member + members - 1) % members, PARTS) === 1)
      .map((member) => ({ atMs: FAILURE_MS, type: 'crash', member })),
  });
}

/** Sets up a cable cut, after which routers 0 and 1 can reach the witness but not each other. */
function cut(algorithm: Algorithm, members: number): Variant['setup'] {
  const delayMs: Delay = (_, { from, to }, nowMs) =>
    from + to === 1 && nowMs >= FAILURE_MS ? LOST : 1;
  return (seed) => ({ algorithm, members, seed, workload: PAIR, medium: links({ delayMs }) });
}

/** A pair should be at least as available as one router on its own. */
const metrics = (availability: number, active: number): Metric[] => [
  { ...endsWithLeader('Availability after the failure', UP), theory: availability },
  holdersAtOnce('Routers active at once', active),
];

export const routers: Scenario = {
  name: 'routers',
  title: 'A pair of routers',
  statement:
    "Two routers that lose contact can't tell which of them should stay active, so a witness casts the deciding vote. Each machine here is up 75% of the time, and the pair should be at least that available.",
  variants: [
    {
      name: 'PaxosLease with a witness',
      setup: failing(paxosLease(lease), 3),
      untilMs: UNTIL_MS,
      runs: PARTS ** 3,
      isExhaustive: true,
      metrics: metrics(witnessAvailability(UP, UP), 1),
    },
    {
      name: 'PaxosLease without a witness',
      isMeantToFail: true,
      setup: failing(paxosLease(lease), 2),
      untilMs: UNTIL_MS,
      runs: PARTS ** 2,
      isExhaustive: true,
      metrics: metrics(quorumAvailability(2, 2, UP), 1),
    },
    {
      name: 'PaxosLease with a witness, cable cut',
      setup: cut(paxosLease(lease), 3),
      untilMs: UNTIL_MS,
      metrics: metrics(1, 1),
    },
    {
      name: 'Bully election (like VRRP), cable cut',
      isMeantToFail: true,
      setup: cut(bully({ responseTimeoutMs: 609, announceEveryMs: 1_000 }), 2),
      untilMs: UNTIL_MS,
      metrics: metrics(1, 2),
    },
  ],
};
