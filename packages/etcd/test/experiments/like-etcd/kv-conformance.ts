/**
 * Checks the server's stores against every rule in etcd's data model, using both named cases and
 * random histories.
 *
 * Control: stores with one known bug each. The cases and the histories must each catch every bug.
 */
import type { Context, Experiment, Results } from '../../../../../scripts/experiment.ts';
import { conformanceCases } from '../../kv/conformance/cases.ts';
import { runCase, skipReason } from '../../kv/conformance/run.ts';
import type { OpenKvFixture, Skip } from '../../kv/conformance/suite.ts';
import { openFileIn, openMemory } from '../../kv/fixtures.ts';
import {
  compareWithModel,
  describeComparison,
  type ModelComparison,
} from '../../kv/random-histories.ts';
import { MUTANTS, type Mutant } from './kv-conformance/mutants.ts';

const MEMORY_SKIP: readonly Skip[] = [
  { reason: 'a memory store ends with its process', needs: ['reopen'] },
];
const LENGTH = 100;
/** Histories a mutant may survive before it counts as missed. */
const MUTANT_HISTORIES = 2_000;

export const experiment: Experiment = {
  about: "the key-value stores follow etcd's data model in named cases and random histories",
  async run(context) {
    const histories = Number(context.options.histories ?? (context.long ? 2_000 : 100));
    const stores: readonly [string, OpenKvFixture, readonly Skip[]][] = [
      ['memory', openMemory, MEMORY_SKIP],
      ['file', openFileIn(context.scratch), []],
    ];
    const results: Record<string, number | string | boolean> = {};
    let ok = true;
    for (const [name, open, skip] of stores) {
      const failed = await failedCases(open, skip, context);
      const options = { open, histories, length: LENGTH, seed: context.seed };
      const comparison = await compareWithModel(options);
      context.log(`${name}: ${failed.length} cases failed; ${describeComparison(comparison)}`);
      results[`${name}: cases passed`] = conformanceCases().length - skipped(skip) - failed.length;
      results[`${name}: cases failed`] = failed.length;
      results[`${name}: histories that agree`] = comparison.agreed ? comparison.histories : 0;
      results[`${name}: steps`] = comparison.steps;
      ok &&= failed.length === 0 && comparison.agreed;
    }
    const control = await testMutants(context);
    return { ok: ok && control.broke === true, results, control };
  },
};

function skipped(skip: readonly Skip[]): number {
  return conformanceCases().filter((one) => skipReason(one, skip) !== undefined).length;
}

async function failedCases(
  open: OpenKvFixture,
  skip: readonly Skip[],
  context: Context,
): Promise<readonly string[]> {
  const failed: string[] = [];
  for (const one of conformanceCases()) {
    if (skipReason(one, skip) !== undefined) continue;
    try {
      await runCase(one, open);
    } catch (error) {
      failed.push(one.name);
      context.log(`failed: ${one.group}: ${one.name}: ${String(error)}`);
    }
  }
  return failed;
}

/** Runs the histories and the cases on every mutant. */
async function testMutants(context: Context): Promise<Results> {
  let byHistories = 0;
  let byCases = 0;
  for (const mutant of MUTANTS) {
    const open = mutated(mutant);
    const comparison = await compareWithModel({
      open,
      histories: MUTANT_HISTORIES,
      length: LENGTH,
      seed: context.seed,
      shrink: false,
    });
    const by = await catchingCase(open);
    if (!comparison.agreed) byHistories++;
    if (by !== undefined) byCases++;
    context.log(`${verdict(comparison)}; ${by ? `case "${by}"` : 'no case'}: ${mutant.bug}`);
  }
  return {
    broke: byHistories === MUTANTS.length && byCases === MUTANTS.length,
    'known bugs': MUTANTS.length,
    'caught by random histories': byHistories,
    'caught by the named cases': byCases,
  };
}

function verdict({ agreed, histories, seed }: ModelComparison): string {
  return agreed ? 'MISSED by histories' : `caught by history ${histories} of seed ${seed}`;
}

async function catchingCase(open: OpenKvFixture): Promise<string | undefined> {
  for (const one of conformanceCases()) {
    if (skipReason(one, MEMORY_SKIP) !== undefined) continue;
    try {
      await runCase(one, open);
    } catch {
      return one.name;
    }
  }
  return undefined;
}

function mutated(mutant: Mutant): OpenKvFixture {
  return async (options) => {
    const fixture = await openMemory(options);
    return { ...fixture, kv: mutant.wrap(fixture.kv), patienceMs: 200 };
  };
}
