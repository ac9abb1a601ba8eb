/**
 * A campus printer. A laptop is closed in the middle of a print job, and resumes after another
 * laptop has started printing.
 */
import { paxosLease } from '../algorithms/paxos-lease.ts';
import { constant } from '../world/laws.ts';
import { links } from '../world/network.ts';
import { staleWrites, stuckMembers } from './metrics.ts';
import type { Scenario, Variant } from './scenario.ts';

const SECOND_MS = 1_000;

function printing(checksTokens: boolean): Variant['setup'] {
  return (seed) => ({
    algorithm: paxosLease({ ttlMs: 10 * SECOND_MS, retryAfterMs: SECOND_MS / 2 }),
    members: 7,
    medium: links({ delayMs: constant(10) }),
    workload: {
      requests: 'each-member',
      requesters: [0, 1],
      requestsEach: 1,
      // A job prints its first page immediately, and its last page a minute later.
      thinkMs: constant(SECOND_MS),
      holdMs: constant(60 * SECOND_MS),
    },
    resource: { delayMs: constant(20), checksTokens },
    seed,
    // Pause member 1, because the higher-numbered laptop wins when both request the lock at once.
    faults: [
      { atMs: 5 * SECOND_MS, type: 'pause', member: 1, forMs: 70 * SECOND_MS, clock: 'stops' },
    ],
  });
}

const STALE_PAGES = "Stale pages in someone else's job";
const stuck = stuckMembers('Laptops stuck waiting');

export const printer: Scenario = {
  name: 'printer',
  title: 'A shared printer',
  statement:
    "A laptop that wakes up mid-job doesn't know that its lease has expired, so no lock algorithm can stop its next page. The printer can, by rejecting any fencing token lower than the highest one it has seen.",
  variants: [
    {
      name: 'PaxosLease with fencing',
      setup: printing(true),
      untilMs: 120 * SECOND_MS,
      runs: 5,
      metrics: [
        staleWrites(STALE_PAGES, 0),
        stuck,
        {
          what: 'Pages rejected',
          unit: 'count',
          theory: 1,
          measure: ({ exclusion }) => exclusion.refusedEffects,
        },
      ],
    },
    {
      name: 'PaxosLease without fencing',
      isMeantToFail: true,
      setup: printing(false),
      untilMs: 120 * SECOND_MS,
      runs: 5,
      metrics: [staleWrites(STALE_PAGES, 1), stuck],
    },
  ],
};
