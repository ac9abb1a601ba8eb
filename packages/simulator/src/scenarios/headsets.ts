/**
 * Augmented reality headsets in one room. A change has to be confirmed within the 9 ms that each
 * frame has to spare.
 */
import { coordinatorWithBackup } from '../algorithms/coordinator-with-backup.ts';
import { paxosLease } from '../algorithms/paxos-lease.ts';
import { ricartAgrawala } from '../algorithms/ricart-agrawala.ts';
import type { Algorithm } from '../machine.ts';
import type { Outcome } from '../simulate.ts';
import { constant } from '../world/laws.ts';
import { links } from '../world/network.ts';
import type { Fault, Setup } from '../world/setup.ts';
import { holdersAtOnce, stuckMembers } from './metrics.ts';
import type { Metric, Scenario, Variant } from './scenario.ts';

const DELAY_MS = 3;
const WRITE_MS = 1;
const TTL_MS = 250;
const RETRY_MS = 40;
const FRAME_BUDGET_MS = 9;
const DRIFT = 0.001;
const SWITCHED_OFF_MS = 1_000;

const backup = coordinatorWithBackup({
  ttlMs: TTL_MS,
  office: { ttlMs: TTL_MS, retryAfterMs: RETRY_MS },
});

/** Sets up a room where headsets 2 through 7 take turns requesting the lock. */
function room(algorithm: Algorithm, faults: readonly Fault[] = []): Variant['setup'] {
  return (seed): Setup => ({
    algorithm,
    members: 8,
    medium: links({ delayMs: constant(DELAY_MS) }),
    workload: {
      requests: 'in-turn',
      requesters: [2, 3, 4, 5, 6, 7],
      // Wait longer than a new coordinator does before its first grant.
      thinkMs: constant(400),
      holdMs: constant(1),
    },
    writeMs: WRITE_MS,
    seed,
    faults,
  });
}

/**
 * Returns the median wait, assuming that only one headset waits at a time. We use the median to
 * exclude the failover, which has its own metric.
 */
function medianWaitMs({ trace }: Outcome): number {
  const waitsMs: number[] = [];
  let requestedMs = 0;
  for (const { type, atMs } of trace) {
    if (type === 'request') requestedMs = atMs;
    else if (type === 'enter') waitsMs.push(atMs - requestedMs);
  }
  return waitsMs.sort((a, b) => a - b)[Math.floor(waitsMs.length / 2)] ?? Number.NaN;
}

const requirements = (confirmedMs: number): Metric[] => [
  {
    what: 'Median time to confirm a change',
    unit: 'ms',
    theory: confirmedMs,
    required: { atMost: FRAME_BUDGET_MS },
    measure: medianWaitMs,
  },
  holdersAtOnce('Headsets editing at once'),
  stuckMembers('Headsets stuck waiting'),
];

const RUN = { untilMs: 4_000, isTraced: true };

export const headsets: Scenario = {
  name: 'headsets',
  title: 'AR headsets in one room',
  statement:
    'A change has to be confirmed within 9 ms to make the next frame. A coordinator needs one round trip, and its backup takes over if it crashes. PaxosLease is too slow here, because it needs two round trips and two durable writes.',
  variants: [
    {
      name: 'Primary-backup coordinator',
      setup: room(backup),
      ...RUN,
      metrics: requirements(2 * DELAY_MS),
    },
    {
      name: 'Primary-backup coordinator, primary crashes',
      // Member 1 wins the first election. Each seed crashes it at a different point between two
      // renewals of its lease.
      setup: (seed) => room(backup, [{ atMs: 500 + 10 * seed, type: 'crash', member: 1 }])(seed),
      ...RUN,
      runs: 20,
      metrics: [
        ...requirements(2 * DELAY_MS),
        {
          what: 'Longest interruption',
          unit: 'ms',
          isLimit: true,
          // The worst case adds up four waits: the primary's lease expires, the backup acquires it,
          // the old grants expire, and the headset retries its request.
          theory:
            2 * TTL_MS * (1 + DRIFT) +
            2 * RETRY_MS +
            (4 * DELAY_MS + 2 * WRITE_MS) +
            (TTL_MS / 4 + 2 * DELAY_MS),
          measure: ({ progress }) => progress.acquire.greatestMs,
        },
      ],
    },
    {
      name: 'PaxosLease',
      isMeantToFail: true,
      setup: room(paxosLease({ ttlMs: TTL_MS, retryAfterMs: RETRY_MS })),
      ...RUN,
      metrics: requirements(4 * DELAY_MS + 2 * WRITE_MS),
    },
    {
      name: 'Ricart–Agrawala, one headset switched off',
      isMeantToFail: true,
      setup: room(ricartAgrawala, [{ atMs: SWITCHED_OFF_MS, type: 'crash', member: 0 }]),
      ...RUN,
      metrics: [
        ...requirements(2 * DELAY_MS),
        {
          what: 'Changes after the switch-off',
          unit: 'count',
          theory: 0,
          measure: ({ trace }) =>
            trace.filter(({ type, atMs }) => type === 'enter' && atMs > SWITCHED_OFF_MS).length,
        },
      ],
    },
  ],
};
