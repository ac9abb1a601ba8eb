/** A content network with ten regions of 1,000 caches each: two purges of the same page, half a second apart. */
import { purge } from '../algorithms/purge.ts';
import type { Outcome } from '../simulate.ts';
import { overtakingProbability } from '../theory/forms.ts';
import { constant, exponential, type Law } from '../world/laws.ts';
import { type Delay, links } from '../world/network.ts';
import type { Scenario, Variant } from './scenario.ts';

const REGIONS = 10;
const CACHES_EACH = 1_000;
const MEMBERS = 1 + REGIONS + REGIONS * CACHES_EACH;
const GLOBAL_MS = 100;
const REGION_MS = 20;
const APART_MS = 500;

/** Messages between regions take longer than those to a cache. */
function delay(toCacheMs: Law): Delay {
  return (random, { to }) => (to > REGIONS ? toCacheMs(random) : GLOBAL_MS);
}

function purges(count: number, toCacheMs: Law, comparesTokens: boolean): Variant['setup'] {
  return (seed) => ({
    algorithm: purge({ regions: REGIONS, cachesEach: CACHES_EACH, comparesTokens }),
    members: MEMBERS,
    medium: links({ delayMs: delay(toCacheMs), canReorder: true }),
    workload: {
      requests: 'each-member',
      requesters: [1],
      requestsEach: count,
      // The next purge begins with a question to the sequencer.
      thinkMs: constant(APART_MS - 2 * GLOBAL_MS),
      holdMs: constant(0),
    },
    seed,
  });
}

/** For each cache, whether the last purge that it carried out was an old one. */
function endsStale({ trace, entries }: Outcome): number[] {
  const last = new Map<number, unknown>();
  for (const event of trace) if (event.type === 'write') last.set(event.member, event.record);
  return [...last.values()].map((token) => (token === entries ? 0 : 1));
}

const random = exponential(APART_MS, REGION_MS);
const stale = { what: 'caches that end with the older purge', unit: 'share' } as const;

export const cdn: Scenario = {
  name: 'cdn',
  title: 'A content network with 10,000 caches',
  statement:
    'One sequencer numbers all purges, and the leader of each region passes them on. If a purge overtakes another one, the number tells the cache which one is newer. Otherwise many caches end with the older one.',
  variants: [
    {
      name: 'Leaders of regions, one purge',
      setup: purges(1, constant(REGION_MS), true),
      untilMs: 10_000,
      isTraced: true,
      predictions: [
        {
          what: 'messages',
          unit: 'count',
          theory: 2 + (REGIONS - 1) + REGIONS * CACHES_EACH,
          measure: ({ traffic }) => traffic.messages,
        },
        {
          what: 'time until all caches know',
          unit: 'ms',
          // To the sequencer and back, to the other regions, and to their caches.
          theory: 2 * GLOBAL_MS + GLOBAL_MS + REGION_MS,
          measure: ({ trace }) =>
            trace.findLast(({ type }) => type === 'receive')!.atMs -
            trace.find(({ type }) => type === 'request')!.atMs,
        },
      ],
    },
    {
      name: 'Caches compare the numbers',
      setup: purges(2, random, true),
      untilMs: 20_000,
      isTraced: true,
      predictions: [{ ...stale, theory: 0, measure: endsStale }],
    },
    {
      name: 'Caches carry out every purge',
      setup: purges(2, random, false),
      untilMs: 20_000,
      isTraced: true,
      predictions: [
        { ...stale, theory: overtakingProbability(APART_MS, APART_MS), measure: endsStale },
      ],
    },
  ],
};
