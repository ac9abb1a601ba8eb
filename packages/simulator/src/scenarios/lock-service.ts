/**
 * A lock service's primary crashes and its backup takes over. Measures how long a safe failover
 * takes, and what happens if the backup doesn't wait for the old leases.
 */
import { coordinatorWithBackup } from '../algorithms/coordinator-with-backup.ts';
import { meanFailoverMs } from '../theory/forms.ts';
import { constant, uniform } from '../world/laws.ts';
import { links } from '../world/network.ts';
import { holdersAtOnce, stuckMembers, timeToNextHolderMs } from './metrics.ts';
import type { Metric, Scenario, Variant } from './scenario.ts';

const DELAY_MS = 2;
const GRANT_MS = 2_000;
const DRIFT = 0.001;
const RETRY_MS = 100;
const office = { ttlMs: 1_000, renewEveryMs: 300, retryAfterMs: RETRY_MS };
const CRASH_MS = 5_000;
const RUNS = 100;

function crashing(waitsForOldGrants: boolean): Variant['setup'] {
  return (seed) => ({
    algorithm: coordinatorWithBackup({ ttlMs: GRANT_MS, office, waitsForOldGrants }),
    members: 5,
    medium: links({ delayMs: constant(DELAY_MS) }),
    // When the primary crashes, one client holds the lock and the other is waiting. Either of them
    // may be the first to reach the backup.
    workload: {
      requests: 'each-member',
      requesters: [3, 4],
      requestsEach: 1,
      thinkMs: uniform(2_800, 3_800),
      holdMs: constant(Number.POSITIVE_INFINITY),
    },
    seed,
    // Member 1 wins the first election. Each seed crashes it at a different point between renewals.
    faults: [
      { atMs: CRASH_MS + (office.renewEveryMs * (seed % RUNS)) / RUNS, type: 'crash', member: 1 },
    ],
  });
}

const SAFE_FAILOVER_MS =
  meanFailoverMs({
    ...office,
    // The backup retries every one to two `RETRY_MS`. From a random moment, its next attempt is 7/9
    // of `RETRY_MS` away on average, which is like polling at twice that interval.
    pollEveryMs: (14 / 9) * RETRY_MS,
    acquireMs: 4 * DELAY_MS,
  }) +
  // Add the time for the last renewal to reach the voters, for the old grants to expire, and for
  // the new grant to reach the client.
  DELAY_MS +
  GRANT_MS * (1 + DRIFT) +
  DELAY_MS;

const metrics = (holders: number, failoverMs?: number): Metric[] => [
  { ...holdersAtOnce('Clients holding the lock at once', holders), isLimit: true },
  stuckMembers('Clients stuck waiting'),
  {
    what: 'Failover time',
    unit: 'ms',
    theory: failoverMs,
    measure: (outcome, { faults }) => timeToNextHolderMs(outcome, faults![0]!.atMs),
  },
];

const common = { untilMs: 12_000, isTraced: true, runs: RUNS };

export const lockService: Scenario = {
  name: 'lock-service',
  title: 'Lock service failover',
  statement:
    "The primary leases a lock to one of two clients, and then crashes. The backup takes over with the tiebreaker's vote and starts a higher epoch, which is the first number in each token. It doesn't know who has the lock, so it has to wait for the old leases to expire.",
  variants: [
    {
      ...common,
      name: 'Backup waits for old leases',
      setup: crashing(true),
      metrics: metrics(1, SAFE_FAILOVER_MS),
    },
    {
      ...common,
      name: "Backup doesn't wait",
      note: 'This backup skips that wait, so if the waiting client reaches it first, both clients have the lock.',
      isMeantToFail: true,
      setup: crashing(false),
      metrics: metrics(2),
    },
  ],
};
