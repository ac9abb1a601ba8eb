/** Traffic lights of a green wave: they elect a coordinator, and a power cut restarts all of them but the coordinator. */
import { raftElection } from '../algorithms/raft-election.ts';
import { otherMembers } from '../machine.ts';
import { simulate } from '../simulate.ts';
import { electionTime } from '../theory/elections.ts';
import { constant } from '../world/laws.ts';
import { links } from '../world/network.ts';
import type { Fault, Setup } from '../world/setup.ts';
import type { Prediction, Scenario, Variant } from './scenario.ts';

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
    // The seed decides which light coordinates, so a run without the power cut finds it.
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

const coordinators = (theory: number): Prediction => ({
  what: 'coordinators in one term',
  unit: 'count',
  theory,
  measure: ({ exclusion }) => 1 + exclusion.repeatedTokens.length,
});

export const trafficLights: Scenario = {
  name: 'traffic-lights',
  title: 'Traffic lights',
  statement:
    'A light that forgets its vote in a power cut votes again in the same term. Then two coordinators have the same term, and no light can tell which command is the newer one. So votes belong in durable memory.',
  variants: [
    {
      name: 'Votes in durable memory',
      setup: corridor('kept'),
      untilMs: 2 * RESTART_MS,
      runs: 100,
      predictions: [
        coordinators(1),
        {
          what: 'time until a coordinator is elected',
          unit: 'ms',
          theory:
            TIMEOUT_MS *
            electionTime({
              members: 9,
              alive: 8,
              delay: DELAY_MS / TIMEOUT_MS,
              write: WRITE_MS / TIMEOUT_MS,
            }),
          measure: ({ progress }) => progress.lastEntryMs! - RESTART_MS,
        },
      ],
    },
    {
      name: 'Votes in memory that a power cut erases',
      setup: corridor('lost'),
      untilMs: 2 * RESTART_MS,
      predictions: [coordinators(2)],
    },
  ],
};
