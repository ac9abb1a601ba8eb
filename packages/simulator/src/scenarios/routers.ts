/** Two routers, of which one forwards packets: what happens when machines fail, or only the cable between the routers. */
import { bully } from '../algorithms/bully.ts';
import { PAIR } from '../algorithms/pair-with-witness.ts';
import { paxosLease } from '../algorithms/paxos-lease.ts';
import { type Algorithm, allMembers } from '../machine.ts';
import { quorumAvailability, witnessAvailability } from '../theory/forms.ts';
import { constant } from '../world/laws.ts';
import { type Delay, LOST, links } from '../world/network.ts';
import { combination, type Prediction, type Scenario, type Variant } from './scenario.ts';

const lease = { ttlMs: 3_000, renewEveryMs: 1_000, retryAfterMs: 100 };
const FAILURE_MS = 1_500;
/** By then a lease from before the failure has ended. */
const UNTIL_MS = 8_000;
/** Each machine works three quarters of the time. */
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
      // In the first run, only router 1 fails. With a witness, it is the active one.
      .filter((member) => combination(seed, (member + members - 1) % members, PARTS) === 1)
      .map((member) => ({ atMs: FAILURE_MS, type: 'crash', member })),
  });
}

/** After the cut, the routers 0 and 1 reach the witness, but not each other. */
function cut(algorithm: Algorithm, members: number): Variant['setup'] {
  const delayMs: Delay = (_, { from, to }, nowMs) =>
    from + to === 1 && nowMs >= FAILURE_MS ? LOST : 1;
  return (seed) => ({ algorithm, members, seed, workload: PAIR, medium: links({ delayMs }) });
}

const service = (theory: number): Prediction => ({
  what: 'time with an active router',
  unit: 'share',
  theory,
  measure: ({ holders }) => Math.min(1, holders.length),
});

const active = (theory: number): Prediction => ({
  what: 'active routers',
  unit: 'count',
  theory,
  measure: ({ holders }) => holders.length,
});

export const routers: Scenario = {
  name: 'routers',
  title: 'A pair of routers',
  statement:
    'Two routers that lose sight of each other cannot know which of them should go on. A third machine that only votes decides it. The examples assume machines that work three quarters of the time.',
  variants: [
    {
      name: 'Two routers and a witness',
      setup: failing(paxosLease(lease), 3),
      untilMs: UNTIL_MS,
      runs: PARTS ** 3,
      isExhaustive: true,
      predictions: [service(witnessAvailability(UP, UP))],
    },
    {
      name: 'Two routers that must agree',
      setup: failing(paxosLease(lease), 2),
      untilMs: UNTIL_MS,
      runs: PARTS ** 2,
      isExhaustive: true,
      predictions: [service(quorumAvailability(2, 2, UP))],
    },
    {
      name: 'Two routers and a witness, cable cut',
      setup: cut(paxosLease(lease), 3),
      untilMs: UNTIL_MS,
      predictions: [active(1)],
    },
    {
      name: 'The higher router that is seen (as VRRP), cable cut',
      setup: cut(bully({ answerWithinMs: 609, announceEveryMs: 1_000 }), 2),
      untilMs: UNTIL_MS,
      predictions: [active(2)],
    },
  ],
};
