/** The runs that the page offers: a paused leader, a group with the reader's choice of algorithm and size, and the simulator's scenarios. */
import { CATALOG } from '../../../simulator/src/catalog.ts';
import { pausedLeader } from '../../../simulator/src/examples/paused-leader.ts';
import {
  ALL_SCENARIOS,
  type Metric,
  type Scenario,
} from '../../../simulator/src/scenarios/index.ts';
import {
  endsWithLeader,
  staleWrites,
  stuckMembers,
} from '../../../simulator/src/scenarios/metrics.ts';
import { constant, uniform } from '../../../simulator/src/world/laws.ts';
import { links } from '../../../simulator/src/world/network.ts';
import type { Setup } from '../../../simulator/src/world/setup.ts';

interface RunOptions {
  readonly members: number;
  /** Whether the resource checks tokens. */
  readonly isGuarded: boolean;
  readonly seed: number;
}

export interface Variant {
  readonly name: string;
  readonly note?: string | undefined;
  readonly untilMs: number;
  readonly metrics: readonly Metric[];
  /** The possible numbers of members. */
  readonly sizes: readonly number[];
  setup(options: RunOptions): Setup;
}

export interface System {
  readonly name: string;
  readonly title: string;
  readonly statement: string;
  readonly variants: readonly Variant[];
  /** Whether its variants differ in the guard, so that the reader has no switch for it. */
  readonly decidesGuard?: boolean;
}

/** Much longer than any answer takes. Leases last five times as long. */
const PATIENCE_MS = 100;
const SIZES = [2, 3, 4, 5, 6, 7, 8, 9, 12, 16];

const STALE_WRITES = staleWrites('Stale writes accepted');
const METRICS = {
  lock: [STALE_WRITES, stuckMembers('Members stuck waiting')],
  election: [STALE_WRITES, endsWithLeader('Has a leader at the end')],
};

export const OPENING: System = {
  name: 'paused-leader',
  title: 'A paused leader',
  statement:
    "The members run Raft's leader election (without its log), and the term is the fencing token. A paused leader can't know that it's been replaced, so a guard in the database rejects any write with a lower token than the highest one it has seen.",
  variants: [
    {
      name: 'Raft leader election',
      untilMs: 24_000,
      metrics: METRICS.election,
      sizes: [3, 5, 7, 9],
      setup: ({ isGuarded, ...options }) => pausedLeader({ ...options, checksTokens: isGuarded }),
    },
  ],
};

const GROUP: System = {
  name: 'group',
  title: 'Any algorithm in one data center',
  statement: 'Members compete for one lock. Pause the holder to see what happens to its writes.',
  variants: CATALOG.map((entry) => ({
    name: entry.name,
    note: entry.note,
    untilMs: 10_000,
    metrics: METRICS[entry.purpose],
    sizes: SIZES.filter((size) => entry.sizes?.includes(size) ?? true),
    setup: ({ members, isGuarded, seed }) => ({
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
    }),
  })),
};

function toSystem(scenario: Scenario): System {
  const decidesGuard = scenario.variants.some(
    (variant) => variant.setup(1).resource?.checksTokens === false,
  );
  const variants = scenario.variants.map(({ name, note, untilMs, metrics, setup }) => ({
    name,
    note,
    untilMs,
    metrics,
    sizes: [setup(1).members],
    setup({ seed, isGuarded }: RunOptions): Setup {
      const own = setup(seed);
      if (!own.resource || decidesGuard) return own;
      return { ...own, resource: { ...own.resource, checksTokens: isGuarded } };
    },
  }));
  return { ...scenario, variants, decidesGuard };
}

export const SYSTEMS: readonly System[] = [OPENING, GROUP, ...ALL_SCENARIOS.map(toSystem)];

/** Returns the first one if there is none with this name. */
export function findSystem(name: string): System {
  return SYSTEMS.find((system) => system.name === name) ?? OPENING;
}

export function findVariant(system: string, name: string): Variant {
  const { variants } = findSystem(system);
  return variants.find((variant) => variant.name === name) ?? variants[0]!;
}
