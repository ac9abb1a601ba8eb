/**
 * Runs the conformance suite: a single case, or all cases as tests of any framework with `describe`
 * and `it`.
 *
 * Cases can only be skipped by a `Skip` with a reason. A skip for a case that does not exist is an
 * error, so that lists of skips stay up to date.
 */

import { fail } from '../../../../../test/suites/expect.ts';
import { conformanceCases } from './cases.ts';
import type { ConformanceCase, KvFeature, OpenKvFixture, Skip } from './suite.ts';
import type { Fixture } from './test-store.ts';
import { TestStore } from './test-store.ts';

/**
 * The functions that the suite needs from a test framework. vitest, jest and node:test have them.
 */
export interface Framework {
  readonly describe: (name: string, body: () => void) => unknown;
  readonly it: ((name: string, body: () => Promise<void>) => unknown) & {
    readonly skip: (name: string, body: () => Promise<void>) => unknown;
  };
}

export interface ConformanceOptions {
  /** The name of the store in the report. */
  readonly name: string;
  /** Opens an empty store for one case, or a new prefix on a shared store. */
  readonly open: OpenKvFixture;
  readonly skip?: readonly Skip[];
}

export function runConformance(framework: Framework, options: ConformanceOptions): void {
  const cases = conformanceCases();
  const skip = options.skip ?? [];
  refuseStaleSkips(skip, cases);
  framework.describe(`${options.name} keeps the kv contract`, () => {
    for (const [name, members] of grouped(cases)) {
      framework.describe(name, () => {
        for (const one of members) register(framework, one, options.open, skip);
      });
    }
  });
}

/** Runs one case on a new store. Throws if the case fails. */
export async function runCase(one: ConformanceCase, open: OpenKvFixture): Promise<void> {
  const fixture = await open(one.options ?? {});
  const store = new TestStore(fixture);
  try {
    for (const need of one.needs ?? []) requireFeature(fixture, need);
    await one.run(store);
  } finally {
    await store.dispose();
  }
}

export function skipReason(one: ConformanceCase, skip: readonly Skip[]): string | undefined {
  return skip.find((entry) =>
    'cases' in entry
      ? entry.cases.includes(one.name)
      : one.needs?.some((need) => entry.needs.includes(need)),
  )?.reason;
}

function register(
  framework: Framework,
  one: ConformanceCase,
  open: OpenKvFixture,
  skip: readonly Skip[],
): void {
  const reason = skipReason(one, skip);
  const body = () => runCase(one, open);
  if (reason === undefined) framework.it(one.name, body);
  else framework.it.skip(`${one.name} (skipped: ${reason})`, body);
}

/** Fails if the fixture lacks the feature. Only `clock`, `reopen` and `operator` can be detected. */
function requireFeature(fixture: Fixture, need: KvFeature): void {
  const lacking =
    (need === 'clock' && !fixture.clock) ||
    (need === 'reopen' && !fixture.reopen) ||
    (need === 'operator' && !fixture.kv.operator);
  if (lacking) {
    fail(`this case needs "${need}", which the fixture does not have; skip it with a reason`);
  }
}

function refuseStaleSkips(skip: readonly Skip[], cases: readonly ConformanceCase[]): void {
  const names = new Set(cases.map((one) => one.name));
  for (const entry of skip) {
    if (!('cases' in entry)) continue;
    const stale = entry.cases.find((name) => !names.has(name));
    if (stale !== undefined) {
      throw new Error(`cannot skip "${stale}": there is no such conformance case`);
    }
  }
}

function grouped(cases: readonly ConformanceCase[]): Map<string, ConformanceCase[]> {
  const groups = new Map<string, ConformanceCase[]>();
  for (const one of cases) groups.set(one.group, [...(groups.get(one.group) ?? []), one]);
  return groups;
}
