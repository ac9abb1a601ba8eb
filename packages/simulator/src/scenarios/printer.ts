/** A printer on a campus: a laptop is closed while it prints, and goes on with its job after another one has begun to print. */
import { paxosLease } from '../algorithms/paxos-lease.ts';
import { constant } from '../world/laws.ts';
import { links } from '../world/network.ts';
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
      // The first page comes at once, the last one after a minute.
      thinkMs: constant(SECOND_MS),
      holdMs: constant(60 * SECOND_MS),
    },
    resource: { delayMs: constant(20), checksTokens },
    seed,
    // If two ask at the same time, the one with the higher number is first.
    faults: [
      { atMs: 5 * SECOND_MS, type: 'pause', member: 1, forMs: 70 * SECOND_MS, clock: 'stops' },
    ],
  });
}

const latePages = { what: 'late pages in the next job', unit: 'count' } as const;

export const printer: Scenario = {
  name: 'printer',
  title: 'A shared printer',
  statement:
    'No algorithm can stop a page that a paused laptop prints after it wakes up, because the laptop does not know that its time is over. The printer can: it refuses every token that is lower than the highest one it has seen.',
  variants: [
    {
      name: 'The printer checks tokens',
      setup: printing(true),
      untilMs: 120 * SECOND_MS,
      runs: 5,
      predictions: [
        { ...latePages, theory: 0, measure: ({ exclusion }) => exclusion.staleEffects.length },
        {
          what: 'pages that it refuses',
          unit: 'count',
          theory: 1,
          measure: ({ exclusion }) => exclusion.refusedEffects,
        },
      ],
    },
    {
      name: 'The printer checks nothing',
      setup: printing(false),
      untilMs: 120 * SECOND_MS,
      runs: 5,
      predictions: [
        { ...latePages, theory: 1, measure: ({ exclusion }) => exclusion.staleEffects.length },
      ],
    },
  ],
};
