/**
 * Plants small faults in random places of the source code, one at a time, and runs the tests that
 * could notice, the nearest first. Prints each fault that no test notices. A person must judge whether a user could: some
 * faults only make the code slower, or change nothing. A fault that causes an endless loop is printed as unnoticed,
 * because no test can report it.
 *
 * Options: `--folder packages/holdfast/src/client,packages/holdfast/src/engine` limits the places, `--count 60` sets the number of faults.
 *
 * Control: the same tests must pass without a fault.
 */
import { spawnSync } from 'node:child_process';
import {
  chmodSync,
  cpSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { join, relative } from 'node:path';
import { type Random, seededRandom } from '../../packages/holdfast/src/base/random.ts';
import type { Context, Experiment, Report } from '../../scripts/experiment.ts';
import { readTree } from '../support/source-tree.ts';
import { changesCode, type Mutation, mutationsOf, plant } from './mutants/mutations.ts';
import { nearestTests } from './mutants/nearest-tests.ts';

export const experiment: Experiment = {
  about: 'the tests notice small faults in the code',
  needs: { git: 'git', unshare: 'util-linux' },
  run,
};

const FOUND_MIN = 0.9;
/** Hundreds of test files may reach a fault. Those that have not run within this time do not count. */
const TESTS_SECONDS_MAX = 200;
const SHORT_SECONDS_MAX = 20;

async function run(context: Context): Promise<Report> {
  const { options, long, scratch, seed } = context;
  const wanted = Number(options.count ?? (long ? 60 : 3));
  const seconds = long || options.count ? TESTS_SECONDS_MAX : SHORT_SECONDS_MAX;
  // Some tests run programs as another user.
  chmodSync(scratch, 0o755);
  const copy = join(scratch, 'copy');
  for (const name of trackedFiles('.')) cpSync(name, join(copy, name), { recursive: true });
  linkModules(copy);
  const folder =
    typeof options.folder === 'string' ? options.folder : 'packages/holdfast/src,packages/etcd/src';
  const mutations = choose(folder, wanted, seededRandom(seed));
  const count = mutations.length;
  const tree = readTree();
  const unnoticed: Mutation[] = [];
  let isControlClean = true;
  for (const mutation of mutations) {
    const path = join(copy, mutation.file);
    const source = readFileSync(path, 'utf8');
    writeFileSync(path, plant(source, mutation));
    const failed = failingTests(copy, nearestTests(tree, mutation.file), seconds);
    writeFileSync(path, source);
    // A test that also fails without the fault says nothing about it.
    const isControlFailing = !!failed?.length && failingTests(copy, failed)?.length !== 0;
    if (isControlFailing) isControlClean = false;
    if (!failed?.length || isControlFailing) unnoticed.push(mutation);
    context.log(`${verdict(failed, isControlFailing)}: ${describe(mutation)}`);
  }
  const noticed = count - unnoticed.length;
  return {
    ok: count > 0 && isControlClean,
    meetsTargets: noticed >= wanted * FOUND_MIN,
    results: { faults: count, noticed, 'share that the tests notice': noticed / count },
    control: { what: 'the same tests without the fault', broke: noticed > 0 && isControlClean },
  };
}

/** Our own packages are relative links, which must lead into the copy. */
function linkModules(copy: string): void {
  mkdirSync(join(copy, 'node_modules'));
  for (const name of readdirSync('node_modules')) {
    const [from, to] = [
      join(process.cwd(), 'node_modules', name),
      join(copy, 'node_modules', name),
    ];
    if (/^@?holdfast$/.test(name)) cpSync(from, to, { recursive: true, verbatimSymlinks: true });
    else symlinkSync(from, to);
  }
}

function trackedFiles(pattern: string): string[] {
  const { stdout } = spawnSync('git', ['ls-files', pattern], { encoding: 'utf8' });
  return stdout.split('\n').filter((file) => file !== '');
}

/** Any file is as likely as any other, whatever its length. Returns fewer faults if the folder has no more. */
function choose(folders: string, count: number, random: Random): Mutation[] {
  const files = folders
    .split(',')
    .flatMap((folder) => trackedFiles(`${folder}/*.ts`))
    .filter((file) => !/\.test\.ts$|\/src\/testing\/|\/gen\//.test(file))
    .map((file) => mutationsOf(file, readFileSync(file, 'utf8')));
  const chosen: Mutation[] = [];
  while (chosen.length < count) {
    const candidates = files.filter((left) => left.length > 0);
    if (candidates.length === 0) break;
    const mutations = random.pick(candidates);
    const mutation = random.pick(mutations);
    mutations.splice(mutations.indexOf(mutation), 1);
    if (changesCode(readFileSync(mutation.file, 'utf8'), mutation)) chosen.push(mutation);
  }
  return chosen;
}

/** Runs the files in order until one fails. Returns those that failed, or `undefined` if none failed in time. */
function failingTests(
  copy: string,
  files: readonly string[],
  seconds = TESTS_SECONDS_MAX,
): string[] | undefined {
  if (files.length === 0) return [];
  const report = join(copy, 'report.json');
  rmSync(report, { force: true });
  const progress = join(copy, 'progress.txt');
  writeFileSync(progress, '');
  const reporters = ['--reporter=json', '--reporter=./scripts/progress-reporter.mjs'];
  const options = ['--bail=1', ...reporters, `--outputFile.json=${report}`];
  const program = [process.execPath, 'node_modules/vitest/vitest.mjs', 'run', ...files, ...options];
  // At the end of a PID namespace, the servers that the tests have started end, too.
  const isolated = ['--pid', '--fork', '--kill-child', '--mount-proc', ...program];
  const command = ['--signal=KILL', `${seconds}`, 'unshare', ...isolated];
  const env = {
    ...process.env,
    HOLDFAST_TEST_ORDER: files.join(),
    HOLDFAST_TEST_PROGRESS: progress,
  };
  const { status } = spawnSync('timeout', command, { cwd: copy, env, stdio: 'ignore' });
  if (status !== 0 && status !== 1) return failuresSoFar(progress);
  const { testResults } = JSON.parse(readFileSync(report, 'utf8')) as VitestReport;
  return testResults
    .filter(({ status }) => status === 'failed')
    .map(({ name }) => relative(copy, name));
}

/** A fault that makes a test hang can also make its clean-up hang, so that the run ends without a report. */
function failuresSoFar(progress: string): string[] | undefined {
  const files = readFileSync(progress, 'utf8').match(/(?<=^failed: )\S+/gm);
  return files ? [...new Set(files)] : undefined;
}

interface VitestReport {
  readonly testResults: readonly { readonly name: string; readonly status: string }[];
}

function describe({ file, line, before, after }: Mutation): string {
  return `${file}:${line}\n    - ${before.trim()}\n    + ${after.trim()}`;
}

function verdict(failed: readonly string[] | undefined, isControlFailing: boolean): string {
  if (!failed) return 'UNNOTICED within the time limit';
  if (failed.length === 0) return 'UNNOTICED';
  return isControlFailing
    ? `UNDECIDED, ${failed} does not pass without it either`
    : `noticed by ${failed}`;
}
