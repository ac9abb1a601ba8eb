/** The runs that the page offers: a paused leader, a group whose algorithm and size the reader chooses, and the scenarios of the simulator. */
import { CATALOG } from '../../../simulator/src/catalog.ts';
import { pausedLeader } from '../../../simulator/src/examples/paused-leader.ts';
import { SCENARIOS, type Scenario } from '../../../simulator/src/scenarios/index.ts';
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
  readonly untilMs: number;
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

export const OPENING: System = {
  name: 'paused-leader',
  title: 'A paused leader',
  statement:
    'The members elect a leader, and its term is its fencing token. A paused leader cannot know that it was replaced. So the database keeps a mark, the highest token that it has seen, and its guard refuses every write with a lower one.',
  variants: [
    {
      name: 'Raft leader election',
      untilMs: 24_000,
      sizes: [3, 5, 7, 9],
      setup: ({ isGuarded, ...options }) => pausedLeader({ ...options, checksTokens: isGuarded }),
    },
  ],
};

const GROUP: System = {
  name: 'group',
  title: 'A group in one data center',
  statement:
    'Members ask for one lock again and again. Pause the holder, and see what becomes of its late write.',
  variants: CATALOG.map((entry) => ({
    name: entry.name,
    untilMs: 10_000,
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

/** A scenario whose predictions need no resource gets one, so that every run shows what becomes of its writes. */
function toSystem(scenario: Scenario): System {
  const decidesGuard = scenario.variants.some(
    (variant) => variant.setup(1).resource?.checksTokens === false,
  );
  const variants = scenario.variants.map(({ name, untilMs, setup }) => ({
    name,
    untilMs,
    sizes: [setup(1).members],
    setup({ seed, isGuarded }: RunOptions): Setup {
      const own = setup(seed);
      const resource = own.resource ?? {
        delayMs: constant(untilMs / 100_000),
        checksTokens: true,
        writeEveryMs: untilMs / 25,
      };
      return {
        ...own,
        resource: decidesGuard ? resource : { ...resource, checksTokens: isGuarded },
      };
    },
  }));
  return { ...scenario, variants, decidesGuard };
}

export const SYSTEMS: readonly System[] = [OPENING, GROUP, ...SCENARIOS.map(toSystem)];

/** Returns the first one if there is none with this name. */
export function findSystem(name: string): System {
  return SYSTEMS.find((system) => system.name === name) ?? OPENING;
}

export function findVariant(system: string, name: string): Variant {
  const { variants } = findSystem(system);
  return variants.find((variant) => variant.name === name) ?? variants[0]!;
}
