/** Build machines that are laptops and sleep most of the time: the one with the lease uploads the result. */
import { paxosLease } from '../algorithms/paxos-lease.ts';
import { allMembers } from '../machine.ts';
import { quorumAvailability } from '../theory/forms.ts';
import { constant } from '../world/laws.ts';
import { links } from '../world/network.ts';
import type { Fault, Setup } from '../world/setup.ts';
import { combination, type Scenario, type Variant } from './scenario.ts';

const LAPTOPS = 7;
/** Each is awake a third of the time. */
const PARTS = 3;
const TTL_MS = 10_000;
/** The laptops that sleep do so from this time on. It falls into the second lease. */
const ASLEEP_MS = 700;

const group: Omit<Setup, 'workload' | 'faults' | 'seed'> = {
  algorithm: paxosLease({ ttlMs: TTL_MS, retryAfterMs: 200 }),
  members: LAPTOPS,
  medium: links({ delayMs: constant(10) }),
};

/** The laptop that has the lease sleeps for a minute, and uploads when it wakes up. */
function sleeper(clock: 'runs' | 'stops', checksTokens: boolean): Variant['setup'] {
  const sleep: Fault = { atMs: 2_000, type: 'pause', member: 1, forMs: 60_000, clock };
  return (seed) => ({
    ...group,
    workload: {
      requests: 'each-member',
      requesters: [0, 1],
      requestsEach: 1,
      thinkMs: constant(1_000),
      holdMs: constant(30_000),
    },
    resource: { delayMs: constant(50), checksTokens },
    seed,
    faults: [sleep],
  });
}

const late = { what: 'late uploads that are accepted', unit: 'count' } as const;

export const builds: Scenario = {
  name: 'builds',
  title: 'Laptops that sleep',
  statement:
    'Seven laptops that are awake a third of the time seldom have a majority, so let servers vote. The clock of Linux that most programs use stands still during sleep: a laptop wakes up and believes that its lease still runs.',
  variants: [
    {
      name: 'PaxosLease among the laptops',
      setup: (seed) => {
        const isAwake = (member: number): boolean => combination(seed, member, PARTS) === 0;
        const everyone = allMembers(group);
        return {
          ...group,
          workload: {
            requests: 'each-member',
            requesters: everyone.filter(isAwake).slice(0, 1),
            thinkMs: constant(0),
            holdMs: constant(400),
          },
          seed,
          faults: everyone
            .filter((member) => !isAwake(member))
            .map((member) => ({ atMs: ASLEEP_MS, type: 'crash', member })),
        };
      },
      untilMs: 1_500,
      runs: PARTS ** LAPTOPS,
      isExhaustive: true,
      predictions: [
        {
          what: 'time in which one can get the lease',
          unit: 'share',
          theory: quorumAvailability(LAPTOPS, (LAPTOPS + 1) / 2, 1 / PARTS),
          measure: ({ progress }) => ((progress.lastEntryMs ?? 0) > ASLEEP_MS ? 1 : 0),
        },
      ],
    },
    {
      name: 'A clock that counts sleep',
      setup: sleeper('runs', false),
      untilMs: 100_000,
      predictions: [
        { ...late, theory: 0, measure: ({ exclusion }) => exclusion.staleEffects.length },
      ],
    },
    {
      name: 'A clock that stands still',
      setup: sleeper('stops', false),
      untilMs: 100_000,
      predictions: [
        { ...late, theory: 1, measure: ({ exclusion }) => exclusion.staleEffects.length },
      ],
    },
    {
      name: 'A clock that stands still, and a server that checks tokens',
      setup: sleeper('stops', true),
      untilMs: 100_000,
      predictions: [
        { ...late, theory: 0, measure: ({ exclusion }) => exclusion.staleEffects.length },
      ],
    },
  ],
};
