/**
 * Decides which mutations the tests notice. A mutation counts as noticed only if the same test
 * fails twice while no other mutation is planted, and passes without it.
 */
import type { Copy, Progress, Selection } from './copy.ts';
import { describe, type Mutant } from './mutations.ts';

/** If more tests than this fail without a mutation, we give up on the rest of their file. */
const BROKEN_TESTS_MAX = 3;

export class Verdicts {
  readonly noticed = new Set<Mutant>();
  /** The test files that fail without a mutation. */
  readonly brokenFiles = new Set<string>();
  readonly #log: (line: string) => void;

  constructor(log: (line: string) => void) {
    this.#log = log;
  }

  findSurvivors(mutants: readonly Mutant[]): Mutant[] {
    return mutants.filter((mutant) => !this.noticed.has(mutant));
  }

  reportBroken(file: string, culprit: Progress | undefined): void {
    this.brokenFiles.add(file);
    const error = culprit?.error ?? 'It hung, or there was an error outside the tests.';
    this.#log(`FAILS without a mutation: ${nameTest(file, culprit)}\n${error}`);
  }

  /**
   * Plants the mutants together and runs the tests, until each mutant has been noticed or every
   * file has run.
   */
  async search(copy: Copy, mutants: readonly Mutant[], files: readonly Selection[]): Promise<void> {
    const group = this.findSurvivors(mutants);
    if (group.length === 0 || files.length === 0) return;
    const { hasPassed, culprit, passedFiles } = await copy.runTests(files, group);
    if (hasPassed) return;
    const failed = files.length === 1 ? files[0] : files.find(({ file }) => file === culprit?.file);
    if (!failed) {
      // An unhandled error doesn't tell us its file, so we run the files one at a time.
      for (const file of files) await this.search(copy, group, [file]);
      return;
    }
    const { slowestMs, ...withNormalTimeouts } = failed;
    await this.#explain(copy, group, { selection: withNormalTimeouts, culprits: [culprit] });
    const left = files.filter((one) => one !== failed && !passedFiles.includes(one.file));
    await this.search(copy, group, left);
  }

  /** Finds out why a file failed, and then runs its remaining tests. */
  async #explain(copy: Copy, mutants: readonly Mutant[], failure: Failure): Promise<void> {
    const { selection, culprits } = failure;
    const [latest] = culprits;
    if (isTestCase(latest) && (await this.#blame(copy, mutants, latest)))
      return await this.search(copy, mutants, [selection]);

    // Either the failure was a fluke, or it depends on other tests in the file.
    const group = this.findSurvivors(mutants);
    if (group.length === 0) return;
    const { hasPassed, culprit } = await copy.runTests([selection], group);
    if (hasPassed) return;
    if (!culprits.some((earlier) => earlier?.id === culprit?.id))
      return await this.#explain(copy, group, { selection, culprits: [culprit, ...culprits] });

    const control = await copy.runTests([selection], []);
    if (!control.hasPassed) {
      this.reportBroken(selection.file, control.culprit);
      const { skipped = [] } = selection;
      if (isTestCase(control.culprit) && skipped.length < BROKEN_TESTS_MAX)
        await this.search(copy, group, [
          { ...selection, skipped: [...skipped, control.culprit.id] },
        ]);
    } else if (group.length === 1) this.#notice(group[0]!, nameTest(selection.file, culprit));
    else for (const half of halve(group)) await this.search(copy, half, [selection]);
  }

  /** Reruns one failed test alone, and bisects the mutants. Returns whether it found the cause. */
  async #blame(copy: Copy, mutants: readonly Mutant[], test: Progress): Promise<boolean> {
    const fails = async (group: readonly Mutant[]) =>
      !(await copy.runTests([{ file: test.file, tests: [test.id] }], group)).hasPassed;
    let suspects = this.findSurvivors(mutants);
    if (suspects.length === 0 || !(await fails(suspects)) || (await fails([]))) return false;
    while (suspects.length > 1) {
      const [first, second] = halve(suspects);
      suspects = (await fails(first)) ? first : second;
    }
    if (mutants.length > 1 && !((await fails(suspects)) && (await fails(suspects)))) return false;
    this.#notice(suspects[0]!, nameTest(test.file, test));
    return true;
  }

  #notice(mutant: Mutant, test: string): void {
    if (!this.noticed.has(mutant))
      this.#log(`${mutant.number}. noticed by ${test}: ${describe(mutant)}`);
    this.noticed.add(mutant);
  }
}

interface Failure {
  readonly selection: Selection;
  /** What failed in each run of the selection, newest first. */
  readonly culprits: readonly (Progress | undefined)[];
}

function isTestCase(culprit: Progress | undefined): culprit is Progress {
  return culprit?.type === 'began' || culprit?.type === 'failed';
}

function nameTest(file: string, culprit: Progress | undefined): string {
  return isTestCase(culprit) ? `${file} › ${culprit.name}` : file;
}

function halve(mutants: readonly Mutant[]): [Mutant[], Mutant[]] {
  const middle = Math.floor(mutants.length / 2);
  return [mutants.slice(0, middle), mutants.slice(middle)];
}
