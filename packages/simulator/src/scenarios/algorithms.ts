/**
 * Runs every algorithm in the catalog in a healthy data center, so that you can compare them under
 * the same load.
 */
import { CATALOG, canRunWith, type KnownAlgorithm } from '../catalog.ts';
import { constant, uniform } from '../world/laws.ts';
import { links } from '../world/network.ts';
import type { Setup } from '../world/setup.ts';
import { endsWithLeader, meanWaitMs, staleWrites, stuckMembers } from './metrics.ts';
import type { Metric, Scenario } from './scenario.ts';

/** A timeout that's much longer than any response takes. Leases last five times as long. */
const PATIENCE_MS = 100;
const MEMBERS = 9;

export interface GroupOptions {
  readonly members: number;
  /** Whether the resource checks fencing tokens. */
  readonly isGuarded: boolean;
  readonly seed: number;
}

const STALE_WRITES = staleWrites('Stale writes accepted');

export const METRICS_BY_PURPOSE: Readonly<Record<KnownAlgorithm['purpose'], readonly Metric[]>> = {
  lock: [
    STALE_WRITES,
    stuckMembers('Members stuck waiting'),
    {
      what: 'Messages per lock',
      unit: 'count',
      measure: ({ traffic, entries }) => traffic.messages / entries,
    },
    { what: 'Mean wait for the lock', unit: 'ms', measure: meanWaitMs },
  ],
  election: [
    STALE_WRITES,
    endsWithLeader('Has a leader at the end'),
    {
      what: 'Messages, including heartbeats',
      unit: 'count',
      measure: ({ traffic }) => traffic.messages,
    },
  ],
};

export function setUpGroup(
  entry: KnownAlgorithm,
  { members, isGuarded, seed }: GroupOptions,
): Setup {
  return {
    algorithm: entry.make(PATIENCE_MS, members),
    members,
    medium: links({ delayMs: uniform(5, 15) }),
    workload: {
      requests: 'each-member',
      ...(entry.requesters && { requesters: entry.requesters }),
      thinkMs: uniform(0, 400),
      // A leader leads until it fails.
      holdMs: entry.purpose === 'lock' ? uniform(50, 150) : constant(Number.POSITIVE_INFINITY),
    },
    resource: { delayMs: constant(5), checksTokens: isGuarded, writeEveryMs: 400 },
    seed,
  };
}

export const algorithms: Scenario = {
  name: 'algorithms',
  title: 'Every algorithm in one data center',
  statement:
    'Members compete for one busy lock or elect a leader, without any faults. Message counts include lease renewals and retries, which textbooks leave out.',
  variants: CATALOG.map((entry) => {
    const members = canRunWith(entry, MEMBERS) ? MEMBERS : entry.sizes![0]!;
    return {
      name: entry.name,
      note: entry.note,
      untilMs: 10_000,
      metrics: METRICS_BY_PURPOSE[entry.purpose],
      setup: (seed) => setUpGroup(entry, { members, isGuarded: true, seed }),
    };
  }),
};
