/**
 * Measures how long clients wait when a lock service's primary crashes and its backup takes over.
 */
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
        // When the primary crashes, one client holds the lock and the other is waiting.
        workload: {
          requests: 'each-member',
          requesters: [3, 4],
          requestsEach: 1,
          thinkMs: constant(3_000),
          holdMs: constant(Number.POSITIVE_INFINITY),
        },
        seed,
        // Member 1 wins the first election. Each seed crashes it at a different point between
        // renewals.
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
              // The backup retries every one to two `RETRY_MS`. From a random moment, its next
              // attempt is 7/9 of `RETRY_MS` away on average, which is like polling at twice that
              // interval.
              pollEveryMs: (14 / 9) * RETRY_MS,
              acquireMs: 4 * DELAY_MS,
            }) +
            // Add the time for the last renewal to reach the voters, for the old grants to expire,
            // and for the new grant to reach the client.
            DELAY_MS +
            GRANT_MS * (1 + DRIFT) +
            DELAY_MS,
          measure: (outcome, { faults }) => timeToNextHolderMs(outcome, faults![0]!.atMs),
        },
      ],
    },
  ],
};
