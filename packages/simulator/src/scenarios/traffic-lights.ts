/** Synchronized traffic lights elect a leader, and then a power outage restarts all the others. */
import { raftElection } from '../algorithms/raft-election.ts';
import { otherMembers } from '../machine.ts';
import { simulate } from '../simulate.ts';
import { electionTime } from '../theory/elections.ts';
import { constant } from '../world/laws.ts';
import { links } from '../world/network.ts';
import type { Fault, Setup } from '../world/setup.ts';
import { endsWithLeader, leadersPerTerm, timeToNextHolderMs } from './metrics.ts';
import type { Metric, Scenario, Variant } from './scenario.ts';

const DELAY_MS = 20;
const WRITE_MS = 10;
const TIMEOUT_MS = 1_000;
const CUT_MS = 5_000;
const RESTART_MS = 8_000;

function corridor(memory: 'kept' | 'lost'): Variant['setup'] {
  return (seed) => {
    const healthy: Setup = {
      algorithm: raftElection({ timeoutMs: TIMEOUT_MS, heartbeatEveryMs: TIMEOUT_MS / 5 }),
      members: 9,
      medium: links({ delayMs: constant(DELAY_MS) }),
      workload: {
        requests: 'each-member',
        requesters: [],
        thinkMs: constant(0),
        holdMs: constant(Number.POSITIVE_INFINITY),
      },
      writeMs: WRITE_MS,
      seed,
    };
    // The leader depends on the seed, so run once without the outage to find out which light it is.
    const [spared = 0] = simulate(healthy, { untilMs: CUT_MS }).holders;
    const others = otherMembers({ id: spared, members: healthy.members });
    const faults: readonly Fault[] = [
      { atMs: CUT_MS, type: 'partition', groups: [[spared], others] },
      ...others.flatMap((member): Fault[] => [
        { atMs: CUT_MS, type: 'crash', member },
        { atMs: RESTART_MS, type: 'restart', member, memory },
      ]),
    ];
    return { ...healthy, faults };
  };
}

const requirements = (leaders: number): Metric[] => [
  leadersPerTerm('Leaders in one term', leaders),
  endsWithLeader('Has a leader at the end'),
];

export const trafficLights: Scenario = {
  name: 'traffic-lights',
  title: 'Traffic lights',
  statement:
    "A light that forgets its vote in a power outage votes again in the same term. Two leaders then share a term, and nobody can tell whose command is newer. That's why Raft writes each vote to durable storage.",
  variants: [
    {
      name: 'Raft election with durable votes',
      setup: corridor('kept'),
      untilMs: 2 * RESTART_MS,
      isTraced: true,
      runs: 100,
      metrics: [
        ...requirements(1),
        {
          what: 'Time to elect a leader',
          unit: 'ms',
          theory:
            TIMEOUT_MS *
            electionTime({
              members: 9,
              alive: 8,
              delay: DELAY_MS / TIMEOUT_MS,
              write: WRITE_MS / TIMEOUT_MS,
            }),
          measure: (outcome) => timeToNextHolderMs(outcome, RESTART_MS),
        },
      ],
    },
    {
      name: 'Raft election with volatile votes',
      isMeantToFail: true,
      setup: corridor('lost'),
      untilMs: 2 * RESTART_MS,
      metrics: requirements(2),
    },
  ],
};
