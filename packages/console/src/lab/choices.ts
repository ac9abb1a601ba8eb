/** The runs that the page offers: a paused leader, a group whose algorithm and size the reader chooses, and the settings of the laboratory. */
import { CATALOGUE } from '../../../lab/src/catalogue.ts';
import { pausedLeader } from '../../../lab/src/examples/paused-leader.ts';
import { SETTINGS, type Setting } from '../../../lab/src/settings/index.ts';
import { constant, uniform } from '../../../lab/src/world/laws.ts';
import { links } from '../../../lab/src/world/network.ts';
import type { Scenario } from '../../../lab/src/world/scenario.ts';

interface RunOptions {
  readonly members: number;
  /** Whether the resource checks tokens. */
  readonly isGuarded: boolean;
  readonly seed: number;
}

export interface Choice {
  readonly name: string;
  readonly untilMs: number;
  /** The possible numbers of members. */
  readonly sizes: readonly number[];
  scenario(options: RunOptions): Scenario;
}

export interface System {
  readonly name: string;
  readonly title: string;
  readonly statement: string;
  readonly choices: readonly Choice[];
  /** Whether its choices differ in the guard, so that the reader has no switch for it. */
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
  choices: [
    {
      name: 'Term and vote',
      untilMs: 24_000,
      sizes: [3, 5, 7, 9],
      scenario: ({ isGuarded, ...options }) =>
        pausedLeader({ ...options, checksTokens: isGuarded }),
    },
  ],
};

const GROUP: System = {
  name: 'group',
  title: 'A group in one data centre',
  statement:
    'Members ask for one lock again and again. Pause the holder, and see what becomes of its late write.',
  choices: CATALOGUE.map((entry) => ({
    name: entry.name,
    untilMs: 10_000,
    sizes: SIZES.filter((size) => entry.sizes?.includes(size) ?? true),
    scenario: ({ members, isGuarded, seed }) => ({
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

/** A setting whose predictions need no resource gets one, so that every run shows what becomes of its writes. */
function toSystem(setting: Setting): System {
  const decidesGuard = setting.choices.some(
    (choice) => choice.scenario(1).resource?.checksTokens === false,
  );
  const choices = setting.choices.map(({ name, untilMs, scenario }) => ({
    name,
    untilMs,
    sizes: [scenario(1).members],
    scenario({ seed, isGuarded }: RunOptions): Scenario {
      const own = scenario(seed);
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
  return { ...setting, choices, decidesGuard };
}

export const SYSTEMS: readonly System[] = [OPENING, GROUP, ...SETTINGS.map(toSystem)];

/** Returns the first one if there is none with this name. */
export function findSystem(name: string): System {
  return SYSTEMS.find((system) => system.name === name) ?? OPENING;
}

export function findChoice(system: string, name: string): Choice {
  const { choices } = findSystem(system);
  return choices.find((choice) => choice.name === name) ?? choices[0]!;
}
