/**
 * Plants small faults in random places of the client, the engine's rules and the guards' core, one at a time, and runs the tests
 * that reach each place. A fault is noticed if a test fails or hangs twice with it. A person must judge whether a user could notice
 * the others: some only make the code slower, or change nothing. They all count as unnoticed.
 *
 * The long form plants 200 faults. The short one plants 5, in the rules. `--count` and `--area` choose others.
 *
 * Control: the same tests pass without a fault. That run also records which test file reaches which line.
 */
import { chmodSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { type Random, seededRandom } from '../../../packages/holdfast/src/base/random.ts';
import type { Context, Experiment, Report } from '../../../scripts/experiment.ts';
import { isTest } from '../../support/source-tree.ts';
import { AREAS, type Area } from './mutants/areas.ts';
import { Copy, listFiles } from './mutants/copy.ts';
import { type CleanRun, chooseTests } from './mutants/coverage.ts';
import { changesCode, type Mutation, mutationsOf } from './mutants/mutations.ts';

export const experiment: Experiment = {
  about: 'the tests notice small faults in the code',
  needs: { git: 'git', unshare: 'util-linux', postgres: 'postgresql' },
  run,
};

const NOTICED_MIN = 0.9;
const COPIES = 2;

async function run(context: Context): Promise<Report> {
  const { options, long, scratch, seed, log } = context;
  const wanted = options.area ?? (long ? undefined : 'rules');
  const areas = Object.entries(AREAS).filter(([name]) => name === (wanted ?? name));
  if (areas.length === 0) throw new Error(`--area is one of ${Object.keys(AREAS).join(', ')}`);
  // Some tests run programs as another user.
  chmodSync(scratch, 0o755);
  const copies = Array.from({ length: COPIES }, (_, index) => Copy.make(context, `copy-${index}`));
  const tests = listFiles(areas.flatMap(([, area]) => area.tests)).filter(isTest);
  const outcomes = await shareOut(copies, tests, (copy, file) => runClean(context, copy, file));
  const runs = outcomes.filter((outcome) => outcome !== undefined);

  const count = Number(options.count ?? (long ? 200 : 5));
  const random = seededRandom(seed);
  const results: Record<string, number | string> = {};
  const all: boolean[] = [];
  for (const [name, area] of areas) {
    const mutations = choose(area, wanted ? count : Math.ceil(count * area.share), random);
    const verdicts = await shareOut(copies, mutations, async (copy, mutation) => {
      const files = chooseTests(runs, mutation);
      const noticedBy = await copy.withFault(mutation, () => findFailure(copy, files));
      const verdict = noticedBy ? `noticed by ${noticedBy}` : `UNNOTICED by ${files.length} files`;
      log(`${verdict}: ${describe(mutation)}`);
      return noticedBy !== undefined;
    });
    results[`${name}: noticed`] = `${verdicts.filter(Boolean).length} of ${verdicts.length}`;
    all.push(...verdicts);
  }
  const noticed = all.filter(Boolean).length;
  const failing = tests.length - runs.length;
  return {
    ok: noticed > 0 && failing === 0,
    meetsTargets: noticed >= all.length * NOTICED_MIN,
    results: {
      ...results,
      faults: all.length,
      'share that the tests notice': noticed / all.length,
    },
    control: { 'test files': tests.length, 'that fail without a fault': failing },
  };
}

/** Each copy takes the next item when it is free. The results are in no order. */
async function shareOut<Item, Result>(
  copies: readonly Copy[],
  items: readonly Item[],
  work: (copy: Copy, item: Item) => Promise<Result>,
): Promise<Result[]> {
  const left = items.values();
  const results: Result[] = [];
  await Promise.all(
    copies.map(async (copy) => {
      for (const item of left) results.push(await work(copy, item));
    }),
  );
  return results;
}

/** A file that fails without a fault says nothing about faults, and is left out. */
async function runClean(context: Context, copy: Copy, file: string): Promise<CleanRun | undefined> {
  const coverage = join(context.scratch, `${file.replaceAll('/', '-')}.json`);
  const failure = await copy.runTests([file], { coverage });
  if (failure) return void context.log(`FAILS without a fault: ${file} ${failure.test ?? ''}`);
  return { file, ...JSON.parse(readFileSync(coverage, 'utf8')) };
}

/** Every place is as likely as any other. */
function choose({ sources }: Area, count: number, random: Random): Mutation[] {
  const left = listFiles(sources)
    .filter((file) => !isTest(file))
    .flatMap((file) => mutationsOf(file, readFileSync(file, 'utf8')));
  const chosen: Mutation[] = [];
  while (chosen.length < count && left.length > 0) {
    const mutation = random.pick(left);
    left.splice(left.indexOf(mutation), 1);
    if (changesCode(readFileSync(mutation.file, 'utf8'), mutation)) chosen.push(mutation);
  }
  return chosen;
}

/** Returns what has noticed the fault. A failure must repeat, because a busy machine can cause one, too. */
async function findFailure(copy: Copy, files: readonly string[]): Promise<string | undefined> {
  const failure = files.length > 0 && (await copy.runTests(files));
  if (!failure) return undefined;
  const { file, test } = failure;
  if (!file) return (await copy.runTests(files)) && 'an error outside the tests';
  if (await copy.runTests([file], { only: test })) return test ? file : `a hang of ${file}`;
  return await findFailure(copy, files.slice(files.indexOf(file) + 1));
}

function describe({ file, line, before, after }: Mutation): string {
  return `${file}:${line}\n    - ${before.trim()}\n    + ${after.trim()}`;
}
