/**
 * A CDN with ten regions of 1,000 caches each. Two purges of the same page go out half a second
 * apart, each with a new version.
 */
import { purge } from '../algorithms/purge.ts';
import type { Outcome } from '../simulate.ts';
import { overtakingProbability } from '../theory/forms.ts';
import { constant, exponential, type Law } from '../world/laws.ts';
import { type Delay, links } from '../world/network.ts';
import type { Metric, Scenario, Variant } from './scenario.ts';

export const REGIONS = 10;
export const CACHES_EACH = 1_000;
const CACHES = REGIONS * CACHES_EACH;
/** The first cache's member ID. The sequencer and the regional leaders have the IDs below it. */
export const FIRST_CACHE = 1 + REGIONS;
const GLOBAL_MS = 100;
const REGION_MS = 20;
const APART_MS = 500;

/**
 * Returns a delay that uses `toCacheMs` for messages to caches, and `GLOBAL_MS` between regions.
 */
function delay(toCacheMs: Law): Delay {
  return (random, { to }) => (to > REGIONS ? toCacheMs(random) : GLOBAL_MS);
}

function purges(count: number, toCacheMs: Law, comparesTokens: boolean): Variant['setup'] {
  return (seed) => ({
    algorithm: purge({ regions: REGIONS, cachesEach: CACHES_EACH, comparesTokens }),
    members: FIRST_CACHE + CACHES,
    medium: links({ delayMs: delay(toCacheMs), canReorder: true }),
    workload: {
      requests: 'each-member',
      requesters: [1],
      requestsEach: count,
      // Subtract the round trip to the sequencer, which each purge needs to get its number.
      thinkMs: constant(APART_MS - 2 * GLOBAL_MS),
      holdMs: constant(0),
    },
    seed,
  });
}

export interface AppliedPurge {
  readonly atMs: number;
  /** Caches are numbered from 0, region by region. */
  readonly cache: number;
  readonly version: number;
}

/** Returns every purge that a cache applied, in time order. */
export function listAppliedPurges({ trace }: Outcome): AppliedPurge[] {
  return trace
    .filter((event) => event.type === 'write')
    .map(({ atMs, member, record }) => ({
      atMs,
      cache: member - FIRST_CACHE,
      version: record as number,
    }));
}

/**
 * `behind` is still waiting for the latest purge, and `reverted` applied an older purge on top of a
 * newer one. Both are stale.
 */
export type CacheState = 'fresh' | 'behind' | 'reverted';

/** Returns the state of every cache after the given purges. */
export function findCacheStates(applied: readonly AppliedPurge[], latest: number): CacheState[] {
  const [current, highest] = [new Uint8Array(CACHES), new Uint8Array(CACHES)];
  for (const { cache, version } of applied) {
    current[cache] = version;
    highest[cache] = Math.max(highest[cache]!, version);
  }
  return Array.from(current, (version, cache) => {
    if (version === latest) return 'fresh';
    return version < highest[cache]! ? 'reverted' : 'behind';
  });
}

/**
 * The share of caches that don't have the latest version. That's the last purge requested, even if
 * the sequencer never numbered it.
 */
const staleCaches = (theory: number): Metric => ({
  what: 'Caches left stale',
  unit: 'share',
  theory,
  required: { atMost: 0 },
  measure(outcome) {
    const latest = outcome.trace.filter(({ type }) => type === 'request').length;
    const states = findCacheStates(listAppliedPurges(outcome), latest);
    return states.map((state) => (state === 'fresh' ? 0 : 1));
  },
});

const random = exponential(APART_MS, REGION_MS);

export const cdn: Scenario = {
  name: 'cdn',
  title: 'CDN with 10,000 caches',
  statement:
    'A sequencer numbers each purge, and regional leaders fan it out with the new version of the page. When one purge overtakes another, the sequence number tells a cache which is newer. Caches that ignore it end up serving the old version.',
  variants: [
    {
      name: 'One purge through regional leaders',
      setup: purges(1, constant(REGION_MS), true),
      untilMs: 1_000,
      isTraced: true,
      metrics: [
        staleCaches(0),
        {
          what: 'Messages',
          unit: 'count',
          theory: 2 + (REGIONS - 1) + REGIONS * CACHES_EACH,
          measure: ({ traffic }) => traffic.messages,
        },
        {
          what: 'Time to reach the last cache',
          unit: 'ms',
          // That's a round trip to the sequencer, one hop to the other regions, and one to their
          // caches.
          theory: 2 * GLOBAL_MS + GLOBAL_MS + REGION_MS,
          measure: ({ trace }) =>
            (trace.findLast(({ type }) => type === 'write')?.atMs ?? Number.NaN) -
            (trace.find(({ type }) => type === 'request')?.atMs ?? Number.NaN),
        },
      ],
    },
    {
      name: 'Two purges, caches check the order',
      setup: purges(2, random, true),
      untilMs: 10_000,
      isTraced: true,
      metrics: [staleCaches(0)],
    },
    {
      name: 'Two purges, caches apply every one',
      isMeantToFail: true,
      setup: purges(2, random, false),
      untilMs: 10_000,
      isTraced: true,
      metrics: [staleCaches(overtakingProbability(APART_MS, APART_MS))],
    },
  ],
};
