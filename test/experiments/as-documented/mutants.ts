/**
 * Mutation testing: plants small bugs at random locations, and counts how many the tests notice.
 * The survivors need a manual review, because some only slow the code down or change nothing.
 *
 * 1. The area's quick tests run on unmodified code, to record which locations each test reaches.
 * 2. Each mutation is planted alone, and faces the most promising of the tests that reach it.
 * 3. The survivors are planted together, and face every test file in full, so the score doesn't
 *    depend on the coverage from step 1. When a test fails, bisection finds the mutation that
 *    caused it. One survivor could hide another here, which can only lower the score.
 *
 * A long run makes 200 mutations in `client/`, `database/`, and `jobs/`. A short run makes 5 in the
 * backend's rules, and limits step 3 to the area's tests. Override this with `--count` and
 * `--area`.
 *
 * Each run saves its mutations. `--from FILE --only 7,12` plants some of them again, even if their
 * lines have moved. `--tests FILTER,FILTER` replaces the three steps: each mutation is planted
 * alone, and faces the test files whose path contains a filter.
 *
 * Control: a test that failed or hung must fail again with its normal timeout, and must pass
 * without the mutation.
 */
import { chmodSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { isTest } from '#support/source-tree.ts';
import { type Random, seededRandom } from '../../../packages/holdfast/src/base/random.ts';
import type { Context, Experiment, Report } from '../../../scripts/experiment.ts';
import { AREAS, type Area, listTests } from './mutants/areas.ts';
import { Copy, listFiles } from './mutants/copy.ts';
import { chooseTests, readCoverage } from './mutants/coverage.ts';
import { changesCode, describe, type Mutant, mutationsOf, relocate } from './mutants/mutations.ts';
import { Verdicts } from './mutants/verdicts.ts';

export const experiment: Experiment = {
  about: 'the tests catch small bugs injected into the code (mutation testing)',
  needs: { git: 'git', unshare: 'util-linux', ip: 'iproute2', postgres: 'postgresql' },
  run,
};

const NOTICED_MIN = 0.85;
/** Tests with servers mostly wait, so two cores can run more than two at a time. */
const COPIES_MAX = 6;
/** Starting Vitest takes longer than most test files do, so several files share a run. */
const FILES_PER_RUN = 6;

interface Run {
  readonly copies: readonly Copy[];
  readonly mutants: readonly Mutant[];
  readonly verdicts: Verdicts;
  log(line: string): void;
}

async function run(context: Context): Promise<Report> {
  const { options, long, scratch } = context;
  const area = AREAS[String(options.area ?? (long ? 'core' : 'rules'))];
  if (!area) throw new Error(`--area is one of ${Object.keys(AREAS).join(', ')}`);
  const beganMs = Date.now();
  const log = (line: string) =>
    context.log(`[${((Date.now() - beganMs) / 60_000).toFixed(1)} min] ${line}`);
  const mutants = options.from ? load(context) : drawAndSave(context, area);
  const all = listTests();
  const likely = listFiles(area.tests).filter((file) => all.includes(file));
  // Open up the folder's permissions, because some tests run programs as another user.
  chmodSync(scratch, 0o755);
  const copies = Array.from({ length: long ? COPIES_MAX : 2 }, (_, index) =>
    Copy.make(context, `copy-${index}`),
  );
  const verdicts = new Verdicts(log);
  const state = { copies, mutants, verdicts, log };

  if (options.tests) await runMatching(state, all, String(options.tests).split(','));
  else {
    await runReaching(
      state,
      likely.filter((file) => !file.endsWith('.slow.test.ts')),
    );
    await runTogether(state, likely, long ? all.filter((file) => !likely.includes(file)) : []);
  }
  for (const one of verdicts.findSurvivors(mutants))
    log(`${one.number}. UNNOTICED: ${describe(one)}`);

  const noticed = verdicts.noticed.size;
  return {
    ok: noticed > 0 && verdicts.brokenFiles.size === 0,
    meetsTargets: noticed >= mutants.length * NOTICED_MIN,
    results: {
      faults: mutants.length,
      noticed,
      'share that the tests notice': noticed / mutants.length,
    },
    control: { 'test files that fail without a fault': verdicts.brokenFiles.size },
  };
}

/** Plants each mutant alone, and runs the tests in `files` that reach it. */
async function runReaching(
  { copies, mutants, verdicts, log }: Run,
  files: string[],
): Promise<void> {
  log(`Recording the coverage of ${files.length} test files.`);
  const coverage = await shareOut(copies, files, async (copy, file) => {
    let outcome = await copy.runWithProbes(file, mutants);
    if (!outcome.hasPassed) outcome = await copy.runWithProbes(file, mutants);
    if (!outcome.hasPassed) verdicts.reportBroken(file, outcome.culprit);
    return readCoverage(file, outcome.events);
  });
  await shareOut(copies, mutants, async (copy, mutant) => {
    const selections = chooseTests(coverage, mutant);
    await verdicts.search(copy, [mutant], selections);
    if (verdicts.noticed.has(mutant)) return;
    const count = selections.flatMap(({ tests }) => tests).length;
    log(`${mutant.number}. survives so far, after ${count} tests: ${describe(mutant)}`);
  });
}

/** Plants all the survivors together, and runs whole files, starting with the likely ones. */
async function runTogether(state: Run, likely: string[], others: string[]): Promise<void> {
  const { copies, mutants, verdicts, log } = state;
  // The slowest files are in `test/`, at the end of the list. Reverse the list and spread it across
  // the batches, so that those files start early and don't share a batch.
  const count = Math.ceil(others.length / FILES_PER_RUN);
  const mixed = Array.from({ length: count }, (_, batch) =>
    others.toReversed().filter((_, index) => index % count === batch),
  );
  const batches = [...likely.map((file) => [file]), ...mixed];
  let finished = 0;
  await shareOut(copies, batches, async (copy, files) => {
    const selections = files.map((file) => ({ file }));
    await verdicts.search(copy, mutants, selections);
    const survivors = verdicts.findSurvivors(mutants).length;
    if (++finished % 10 === 0 && survivors > 0)
      log(`${survivors} survive after ${finished} of ${batches.length} batches of test files.`);
  });
}

/** Plants each mutant alone, and runs the files whose path contains one of the filters. */
async function runMatching(
  { copies, mutants, verdicts }: Run,
  all: string[],
  filters: string[],
): Promise<void> {
  const files = new Set(filters.flatMap((filter) => all.filter((file) => file.includes(filter))));
  if (files.size === 0) throw new Error(`No test files match ${filters.join(' or ')}.`);
  const selections = [...files].map((file) => ({ file }));
  await shareOut(copies, mutants, (copy, mutant) => verdicts.search(copy, [mutant], selections));
}

/**
 * Distributes the items among the copies, each of which takes the next item when it's free. Results
 * are in the order they finished.
 */
async function shareOut<Item, Result>(
  copies: readonly Copy[],
  items: readonly Item[],
  callback: (copy: Copy, item: Item) => Promise<Result>,
): Promise<Result[]> {
  const left = items.values();
  const results: Result[] = [];
  await Promise.all(
    copies.map(async (copy) => {
      for (const item of left) results.push(await callback(copy, item));
    }),
  );
  return results;
}

function drawAndSave({ options, long, seed, log }: Context, area: Area): Mutant[] {
  const mutants = choose(area, Number(options.count ?? (long ? 200 : 5)), seededRandom(seed));
  const path = `.cache/mutants-${seed}.json`;
  mkdirSync('.cache', { recursive: true });
  writeFileSync(path, JSON.stringify(mutants, undefined, 2));
  log(`To plant some of these mutations again, pass --from ${path} --only NUMBERS.`);
  return mutants;
}

function load({ options: { from, only } }: Context): Mutant[] {
  const saved: Mutant[] = JSON.parse(readFileSync(String(from), 'utf8'));
  const numbers = only ? String(only).split(',').map(Number) : saved.map(({ number }) => number);
  return numbers.map((number) => {
    const mutant = saved.find((one) => one.number === number);
    if (!mutant) throw new Error(`${from} doesn't contain mutation ${number}.`);
    return relocate(mutant, readFileSync(mutant.file, 'utf8'));
  });
}

/** Picks `count` mutations uniformly at random, skipping those that only change a type. */
function choose({ sources }: Area, count: number, random: Random): Mutant[] {
  const left = listFiles(sources)
    .filter((file) => !isTest(file))
    .flatMap((file) => mutationsOf(file, readFileSync(file, 'utf8')));
  const chosen: Mutant[] = [];
  while (chosen.length < count && left.length > 0) {
    const mutation = random.pick(left);
    left.splice(left.indexOf(mutation), 1);
    if (changesCode(readFileSync(mutation.file, 'utf8'), mutation))
      chosen.push({ number: chosen.length + 1, ...mutation });
  }
  return chosen;
}
