/**
 * Mutation testing: injects small bugs at random locations, one at a time, and runs the tests that
 * reach each location. Surviving mutations need a manual review, because some only slow the code
 * down or change nothing. The report counts them all as unnoticed.
 *
 * A long run makes 200 mutations in `client/`, `database/`, and `jobs/`. A short run makes 5 in the
 * backend's rules. Override this with `--count` and `--area`.
 *
 * Control: a test that failed or hung must fail again with its normal timeout, and then pass
 * without the mutation. Every test also runs once on unmodified code, to record which locations it
 * reaches.
 */
import { chmodSync, readFileSync } from 'node:fs';
import { isTest } from '#support/source-tree.ts';
import { type Random, seededRandom } from '../../../packages/holdfast/src/base/random.ts';
import type { Context, Experiment, Report } from '../../../scripts/experiment.ts';
import { AREAS, type Area } from './mutants/areas.ts';
import { Copy, listFiles, type Selection } from './mutants/copy.ts';
import { chooseTests, readCoverage } from './mutants/coverage.ts';
import { changesCode, type Mutation, mutationsOf, plant } from './mutants/mutations.ts';
import { addProbes } from './mutants/probes.ts';

export const experiment: Experiment = {
  about: 'the tests catch small bugs injected into the code (mutation testing)',
  needs: { git: 'git', unshare: 'util-linux', ip: 'iproute2', postgres: 'postgresql' },
  run,
};

const NOTICED_MIN = 0.85;
/** How much of a line the log shows on each side of a mutation. */
const CONTEXT_CHARACTERS = 100;

async function run(context: Context): Promise<Report> {
  const { options, long, scratch, seed, log } = context;
  const area = AREAS[String(options.area ?? (long ? 'core' : 'rules'))];
  if (!area) throw new Error(`--area is one of ${Object.keys(AREAS).join(', ')}`);
  const mutations = choose(area, Number(options.count ?? (long ? 200 : 5)), seededRandom(seed));
  // Some tests run programs as another user.
  chmodSync(scratch, 0o755);
  // Tests with servers mostly wait, so two cores can run more than two.
  const copies = Array.from({ length: long ? 8 : 2 }, (_, index) =>
    Copy.make(context, `copy-${index}`),
  );

  for (const file of new Set(mutations.map((mutation) => mutation.file)))
    for (const copy of copies) copy.change(file, addProbes(file, mutations, copy.eventsPath));
  let failing = 0;
  const files = listFiles(area.tests).filter(isTest);
  const coverage = await shareOut(copies, files, async (copy, file) => {
    const { hasPassed, events, culprit } = await copy.runTests([{ file }], { bail: false });
    if (!hasPassed) {
      failing++;
      log(
        `FAILS without a fault: ${file} › ${culprit?.name}\n${culprit?.error ?? 'no error of a test'}`,
      );
    }
    return readCoverage(file, events);
  });
  for (const copy of copies) copy.restore();

  const verdicts = await shareOut(
    copies,
    [...mutations.entries()],
    async (copy, [place, mutation]) => {
      const selections = chooseTests(coverage, mutation.file, place);
      const noticedBy = await findFailure(copy, mutation, selections);
      const count = selections.flatMap(({ tests }) => tests).length;
      const verdict = noticedBy ? `noticed by ${noticedBy}` : `UNNOTICED by ${count} tests`;
      log(`${place + 1}. ${verdict}: ${describe(mutation)}`);
      return noticedBy !== undefined;
    },
  );
  const noticed = verdicts.filter(Boolean).length;
  return {
    ok: noticed > 0 && failing === 0,
    meetsTargets: noticed >= verdicts.length * NOTICED_MIN,
    results: {
      faults: verdicts.length,
      noticed,
      'share that the tests notice': noticed / verdicts.length,
    },
    control: { 'test files': files.length, 'that fail without a fault': failing },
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

/** Returns what has noticed the fault. */
async function findFailure(
  copy: Copy,
  mutation: Mutation,
  selections: readonly Selection[],
): Promise<string | undefined> {
  if (selections.length === 0) return undefined;
  const runWithFault = (some: readonly Selection[]) => {
    copy.change(mutation.file, plant(readFileSync(mutation.file, 'utf8'), mutation));
    return copy.runTests(some).finally(() => copy.restore());
  };
  // A busy machine can cause a failure, too, and so can the skipping of an earlier test.
  const confirm = async (some: readonly Selection[]) => {
    const patient = some.map(({ slowestMs, ...rest }) => rest);
    return !(await runWithFault(patient)).hasPassed && (await copy.runTests(patient)).hasPassed;
  };

  const { hasPassed, culprit } = await runWithFault(selections);
  if (hasPassed) return undefined;
  if (!culprit) return (await confirm(selections)) ? 'an error outside the tests' : undefined;
  const { file, id, name } = culprit;
  const index = selections.findIndex((selection) => selection.file === file);
  const selection = selections[index]!;
  if (selection.tests?.includes(id) && (await confirm([{ ...selection, tests: [id] }])))
    return `${file} › ${name}`;
  if (await confirm([selection])) return file;
  return await findFailure(copy, mutation, selections.slice(index + 1));
}

function describe({ file, line, before, after }: Mutation): string {
  // A generated line holds a whole file of SQL, so only show the text around the change.
  const changedAt = before.split('').findIndex((character, at) => character !== after[at]);
  const start = Math.max(changedAt - CONTEXT_CHARACTERS, 0);
  const end = changedAt + CONTEXT_CHARACTERS;
  const shorten = (text: string) =>
    `${start > 0 ? '…' : ''}${text.slice(start, end).trim()}${end < text.length ? '…' : ''}`;
  return `${file}:${line}\n    - ${shorten(before)}\n    + ${shorten(after)}`;
}
