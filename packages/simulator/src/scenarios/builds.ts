/**
 * Distributed builds on laptops that sleep most of the time. The laptop with the lease uploads the
 * artifact.
 */
import { paxosLease } from '../algorithms/paxos-lease.ts';
import { allMembers } from '../machine.ts';
import { quorumAvailability } from '../theory/forms.ts';
import { constant } from '../world/laws.ts';
import { links } from '../world/network.ts';
import type { Fault, Setup } from '../world/setup.ts';
import { staleWrites, stuckMembers } from './metrics.ts';
import { combination, type Metric, type Scenario, type Variant } from './scenario.ts';

const LAPTOPS = 7;
/** Each laptop is awake for one part in three. */
const PARTS = 3;
const TTL_MS = 10_000;
/** When the sleeping laptops fall asleep, which is during the second lease. */
const ASLEEP_MS = 700;

const group: Omit<Setup, 'workload' | 'faults' | 'seed'> = {
  algorithm: paxosLease({ ttlMs: TTL_MS, retryAfterMs: 200 }),
  members: LAPTOPS,
  medium: links({ delayMs: constant(10) }),
};

/**
 * Sets up a run where the laptop with the lease sleeps for a minute, and uploads when it wakes up.
 */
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

const uploads = (stale: number): Metric[] => [
  staleWrites('Stale uploads accepted', stale),
  stuckMembers('Laptops stuck waiting'),
];

export const builds: Scenario = {
  name: 'builds',
  title: 'Builds on laptops that sleep',
  statement:
    "Seven laptops that are each awake a third of the time rarely have a quorum, so let servers vote instead. Linux's monotonic clock also stops during sleep, so a laptop can wake up believing that it still holds its lease.",
  variants: [
    {
      name: 'PaxosLease among the laptops',
      note: 'In this variant, a sleeping laptop is modeled as crashed.',
      isMeantToFail: true,
      setup: (seed) => {
        const isAwake = (member: number): boolean => combination(seed, member, PARTS) === 1;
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
      metrics: [
        {
          what: 'Availability of the lease',
          unit: 'share',
          theory: quorumAvailability(LAPTOPS, (LAPTOPS + 1) / 2, 1 / PARTS),
          // A group should be at least as available as one laptop on its own.
          required: { atLeast: 1 / PARTS },
          measure: ({ progress }) => ((progress.lastEntryMs ?? 0) > ASLEEP_MS ? 1 : 0),
        },
      ],
    },
    {
      name: 'Clock counts sleep, no fencing',
      setup: sleeper('runs', false),
      untilMs: 100_000,
      metrics: uploads(0),
    },
    {
      name: 'Clock stops during sleep, no fencing',
      isMeantToFail: true,
      setup: sleeper('stops', false),
      untilMs: 100_000,
      metrics: uploads(1),
    },
    {
      name: 'Clock stops during sleep, with fencing',
      setup: sleeper('stops', true),
      untilMs: 100_000,
      metrics: uploads(0),
    },
  ],
};
