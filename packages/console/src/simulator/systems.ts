/** The runs that the page offers: a paused leader, and the simulator's scenarios. */
import { canRunWith, findAlgorithm } from '../../../simulator/src/catalog.ts';
import { pausedLeader } from '../../../simulator/src/examples/paused-leader.ts';
import {
  algorithms,
  type GroupOptions,
  METRICS_BY_PURPOSE,
  setUpGroup,
} from '../../../simulator/src/scenarios/algorithms.ts';
import { type Metric, SCENARIOS, type Scenario } from '../../../simulator/src/scenarios/index.ts';
import type { Setup } from '../../../simulator/src/world/setup.ts';

export interface Variant {
  readonly name: string;
  readonly note?: string | undefined;
  readonly untilMs: number;
  readonly metrics: readonly Metric[];
  /** The group sizes that the reader can choose from. */
  readonly sizes: readonly number[];
  setup(options: GroupOptions): Setup;
}

export interface System {
  readonly name: string;
  readonly title: string;
  readonly statement: string;
  readonly variants: readonly Variant[];
  /** True if the variant determines whether there's a guard, so the reader can't toggle it. */
  readonly decidesGuard?: boolean;
}

const SIZES = [2, 3, 4, 5, 6, 7, 8, 9, 12, 16];

export const OPENING: System = {
  name: 'paused-leader',
  title: 'A paused leader',
  statement:
    "The members run Raft's leader election (without its log), and the term is the fencing token. A paused leader can't know that it's been replaced, so a guard in the database rejects any write with a lower token than the highest one it has seen.",
  variants: [
    {
      name: 'Raft leader election',
      untilMs: 24_000,
      metrics: METRICS_BY_PURPOSE.election,
      sizes: [3, 5, 7, 9],
      setup: ({ isGuarded, ...options }) => pausedLeader({ ...options, checksTokens: isGuarded }),
    },
  ],
};

/** The `algorithms` scenario, extended so that the reader can choose the number of members. */
const ALGORITHMS: System = {
  ...algorithms,
  variants: algorithms.variants.map((variant) => {
    const entry = findAlgorithm(variant.name);
    const sizes = SIZES.filter((size) => canRunWith(entry, size));
    return { ...variant, sizes, setup: (options) => setUpGroup(entry, options) };
  }),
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
    setup({ seed, isGuarded }: GroupOptions): Setup {
      const own = setup(seed);
      if (!own.resource || decidesGuard) return own;
      return { ...own, resource: { ...own.resource, checksTokens: isGuarded } };
    },
  }));
  return { ...scenario, variants, decidesGuard };
}

export const SYSTEMS: readonly System[] = [
  OPENING,
  ALGORITHMS,
  ...SCENARIOS.filter((scenario) => scenario !== algorithms).map(toSystem),
];

/** Finds a system by its name, and falls back to the one that the page opens with. */
export function findSystem(name: string): System {
  return SYSTEMS.find((system) => system.name === name) ?? OPENING;
}

export function findVariant(system: string, name: string): Variant {
  const { variants } = findSystem(system);
  return variants.find((variant) => variant.name === name) ?? variants[0]!;
}
