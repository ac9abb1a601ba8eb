/** Registers the primitive suite with a test framework, or runs one case. */
import { primitiveCases } from './cases.ts';
import { type OpenFixture, type PrimitiveCase, World } from './world.ts';

export async function runPrimitiveCase(one: PrimitiveCase, open: OpenFixture): Promise<void> {
  const world = new World(await open());
  try {
    await one.run(world);
  } finally {
    await world.dispose();
  }
}

/** What the suite needs from a test framework. Vitest, Jest, and `node:test` all qualify. */
interface Framework {
  readonly describe: (name: string, body: () => void) => unknown;
  readonly it: ((name: string, body: () => Promise<void>) => unknown) & {
    readonly skip: (name: string, body: () => Promise<void>) => unknown;
  };
}

export interface PrimitiveSuiteOptions {
  readonly name: string;
  readonly open: OpenFixture;
  /** The names of cases to skip, with the reason. */
  readonly skip?: Readonly<Record<string, string>>;
}

export function runPrimitives(framework: Framework, options: PrimitiveSuiteOptions): void {
  const cases = primitiveCases();
  const { skip = {} } = options;
  for (const name of Object.keys(skip)) {
    if (!cases.some((one) => one.name === name)) throw new Error(`no case is named "${name}"`);
  }
  framework.describe(`primitives on ${options.name}`, () => {
    for (const group of new Set(cases.map((one) => one.group))) {
      framework.describe(group, () => {
        for (const one of cases.filter((member) => member.group === group)) {
          const reason = skip[one.name];
          if (reason) framework.it.skip(`${one.name} (${reason})`, async () => {});
          else framework.it(one.name, () => runPrimitiveCase(one, options.open));
        }
      });
    }
  });
}
