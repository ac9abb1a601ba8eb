/** A lock service with a primary server and a backup: how long clients wait when the primary crashes. */
import { coordinatorWithBackup } from '../algorithms/coordinator-with-backup.ts';
import { meanFailoverMs } from '../theory/forms.ts';
import { constant } from '../world/laws.ts';
import { links } from '../world/network.ts';
import { holdersAtOnce, stuckMembers, timeToNextHolderMs } from './metrics.ts';
import type { Scenario } from './scenario.ts';

const DELAY_MS = 2;
const GRANT_MS = 2_000;
const DRIFT = 0.001;
const RETRY_MS = 100;
const office = { ttlMs: 1_000, renewEveryMs: 300, retryAfterMs: RETRY_MS };
const CRASH_MS = 5_000;
const RUNS = 100;

export const lockService: Scenario = {
  name: 'lock-service',
  title: 'Lock service failover',
  statement:
    "The backup waits for the primary's lease to expire, starts a higher epoch, and waits for the primary's grants to expire before it grants anything. That order keeps a second client from getting a lock that's still held.",
  variants: [
    {
      name: 'Primary-backup coordinator',
      setup: (seed) => ({
        algorithm: coordinatorWithBackup({ ttlMs: GRANT_MS, office }),
        members: 5,
        medium: links({ delayMs: constant(DELAY_MS) }),
        // One client holds the lock when the primary crashes, the other one waits.
        workload: {
          requests: 'each-member',
          requesters: [3, 4],
          requestsEach: 1,
          thinkMs: constant(3_000),
          holdMs: constant(Number.POSITIVE_INFINITY),
        },
        seed,
        // Member 1 wins the first election. It crashes at any time between two renewals.
        faults: [
          {
            atMs: CRASH_MS + (office.renewEveryMs * (seed % RUNS)) / RUNS,
            type: 'crash',
            member: 1,
          },
        ],
      }),
      untilMs: 12_000,
      isTraced: true,
      runs: RUNS,
      metrics: [
        holdersAtOnce('Holders at once', 1),
        stuckMembers('Clients stuck waiting'),
        {
          what: 'Failover time',
          unit: 'ms',
          theory:
            meanFailoverMs({
              ...office,
              // The backup asks after one to two times `RETRY_MS`. The mean rest of such an interval is 7/9 of it.
              pollEveryMs: (14 / 9) * RETRY_MS,
              acquireMs: 4 * DELAY_MS,
            }) +
            // The voters count from the arrival of the renewal. The old grants end, and the new one travels.
            DELAY_MS +
            GRANT_MS * (1 + DRIFT) +
            DELAY_MS,
          measure: (outcome, { faults }) => timeToNextHolderMs(outcome, faults![0]!.atMs),
        },
      ],
    },
  ],
};
