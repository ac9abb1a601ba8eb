/** Robots share one charging pad, and their radio network splits while one of them is charging. */
import { bully } from '../algorithms/bully.ts';
import { paxosLease } from '../algorithms/paxos-lease.ts';
import type { Algorithm } from '../machine.ts';
import { worstFailoverMs } from '../theory/forms.ts';
import { constant, type Law, uniform } from '../world/laws.ts';
import { links } from '../world/network.ts';
import { holdersAtOnce, stuckMembers, timeToNextHolderMs } from './metrics.ts';
import type { Scenario, Variant } from './scenario.ts';

const DELAY_MS = 10;
const WRITE_MS = 5;
const TTL_MS = 10_000;
const RETRY_MS = 500;
const SPLIT_MS = 20_000;
const REPAIR_MS = 60_000;

/** `firstMs` is when robots 0 and 2 first need the pad. They charge for ten minutes. */
function pad(algorithm: Algorithm, firstMs: Law): Variant['setup'] {
  return (seed) => ({
    algorithm,
    members: 5,
    medium: links({ delayMs: constant(DELAY_MS) }),
    workload: {
      requests: 'each-member',
      requesters: [0, 2],
      thinkMs: firstMs,
      holdMs: constant(600_000),
    },
    writeMs: WRITE_MS,
    seed,
    faults: [
      {
        atMs: SPLIT_MS,
        type: 'partition',
        groups: [
          [0, 1],
          [2, 3, 4],
        ],
      },
      { atMs: REPAIR_MS, type: 'partition', groups: [] },
    ],
  });
}

const lease = {
  name: 'PaxosLease',
  setup: pad(paxosLease({ ttlMs: TTL_MS, retryAfterMs: RETRY_MS }), uniform(0, 5_000)),
  untilMs: REPAIR_MS,
  isTraced: true,
  runs: 20,
};

export const robots: Scenario = {
  name: 'robots',
  title: 'Robots at one charging pad',
  statement:
    'A network partition cuts off two of five robots. With a majority quorum, only the larger side can use the charging pad. The Bully algorithm elects a leader on each side (split brain), so both use the pad until the partition heals.',
  variants: [
    {
      ...lease,
      metrics: [
        holdersAtOnce('Robots on the pad at once', 1),
        stuckMembers('Robots stuck waiting'),
        {
          what: 'New leases on the minority side',
          unit: 'count',
          theory: 0,
          measure: ({ trace }) =>
            trace.filter(
              (event) => event.type === 'enter' && event.atMs > SPLIT_MS && event.member < 2,
            ).length,
        },
        {
          what: 'Longest failover to the majority side',
          unit: 'ms',
          isLimit: true,
          theory: worstFailoverMs({
            ttlMs: TTL_MS,
            renewEveryMs: TTL_MS / 3,
            pollEveryMs: 2 * RETRY_MS,
            acquireMs: 4 * DELAY_MS + 2 * WRITE_MS,
          }),
          // There's no failover if the holder is already on the majority side.
          measure: (outcome) => timeToNextHolderMs(outcome, SPLIT_MS) || 0,
        },
      ],
    },
    {
      name: 'Bully election',
      isMeantToFail: true,
      setup: pad(bully({ responseTimeoutMs: 100, announceEveryMs: 1_000 }), constant(0)),
      untilMs: REPAIR_MS,
      metrics: [holdersAtOnce('Robots on the pad at once', 2)],
    },
  ],
};
