/** The runs that the page offers: a group whose algorithm and size the reader chooses, and the settings of the laboratory. */
import { CATALOGUE } from '../../../lab/src/catalogue.ts';
import { SETTINGS } from '../../../lab/src/settings/index.ts';
import { constant, uniform } from '../../../lab/src/world/laws.ts';
import { links } from '../../../lab/src/world/network.ts';
import type { Scenario } from '../../../lab/src/world/scenario.ts';

interface RunOptions {
  readonly members: number;
  /** Whether the resource checks tokens. A setting decides it itself. */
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
}

/** Much longer than any answer takes. Leases last five times as long. */
const PATIENCE_MS = 100;
const SIZES = [2, 3, 4, 5, 6, 7, 8, 9, 12, 16];

export const GROUP: System = {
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
      resource: { delayMs: constant(5), checksTokens: isGuarded },
      seed,
    }),
  })),
};

export const SYSTEMS: readonly System[] = [
  GROUP,
  ...SETTINGS.map((setting) => ({
    ...setting,
    choices: setting.choices.map((choice) => ({
      name: choice.name,
      untilMs: choice.untilMs,
      sizes: [choice.scenario(1).members],
      scenario: ({ seed }: RunOptions) => choice.scenario(seed),
    })),
  })),
];

/** Returns the first one if there is none with this name. */
export function findSystem(name: string): System {
  return SYSTEMS.find((system) => system.name === name) ?? GROUP;
}

export function findChoice(system: string, name: string): Choice {
  const { choices } = findSystem(system);
  return choices.find((choice) => choice.name === name) ?? choices[0]!;
}
