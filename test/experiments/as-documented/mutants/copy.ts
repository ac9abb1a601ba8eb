/** Manages a copy of the repository, where we plant mutations and run tests. */
import { type ChildProcess, execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import {
  chmodSync,
  cpSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { join, resolve } from 'node:path';
import type { Context } from '../../../../scripts/experiment.ts';
import { type Mutant, plant } from './mutations.ts';
import { addProbes } from './probes.ts';

/**
 * How long a run can be silent before we kill it. An infinite loop blocks Vitest's own timeouts, so
 * we need this limit too. It's longer than any timeout in the Vitest configuration.
 */
const HANG_MS = 140_000;
const SUSPICIOUS_MS = 15_000;
/**
 * The parts of `.cache` that the copies can share, because they don't depend on the library's code.
 */
const SHARED_CACHE = /^(conda-forge|servers|runtimes|prisma-|postgres-cluster-)/;
/**
 * Arguments for `unshare`. Separate namespaces give each run its own ports, and remove its servers
 * and temporary files when it exits.
 */
const ISOLATED = [
  ...['--pid', '--fork', '--kill-child', '--mount-proc', '--net', '--ipc', 'sh', '-c'],
  'ip link set lo up && mount -t tmpfs tmpfs /dev/shm && TMPDIR=/dev/shm "$0" "$@"',
];

export interface Selection {
  readonly file: string;
  /** Vitest's IDs for the tests to run. By default, all of them run. */
  readonly tests?: readonly string[];
  /** The IDs of tests to leave out. */
  readonly skipped?: readonly string[];
  /** Whether this run records coverage. If so, it continues after a failure. */
  readonly hasProbes?: boolean;
  /**
   * How long the slowest test normally takes. Many mutations make a test hang, and this lets the
   * run give up before the timeout.
   */
  readonly slowestMs?: number;
}

/**
 * A file is `opened`, and then `closed` or `broken`. The other event types describe individual
 * tests.
 */
export interface Progress {
  readonly type: 'opened' | 'closed' | 'broken' | 'began' | 'passed' | 'failed';
  readonly file: string;
  readonly id: string;
  readonly name: string;
  readonly error: string | undefined;
  readonly atMs: number;
}

export type Event =
  Progress | { readonly type: 'reached'; readonly place: number; readonly id?: string };

export interface Outcome {
  readonly hasPassed: boolean;
  readonly events: readonly Event[];
  readonly passedFiles: readonly string[];
  /**
   * The first test or file that failed or hung. It's undefined after an unhandled error, or if a
   * file didn't load.
   */
  readonly culprit: Progress | undefined;
}

/** Lists the files in the working tree that Git doesn't ignore, even if they aren't committed. */
export function listFiles(patterns: readonly string[] = []): string[] {
  const args = ['ls-files', '--cached', '--others', '--exclude-standard'];
  const globs = patterns.map((pattern) => `:(glob)${pattern}`);
  const output = execFileSync('git', [...args, ...globs], { encoding: 'utf8' });
  return output.split('\n').filter(existsSync).sort();
}

export class Copy {
  readonly #eventsPath: string;
  readonly #folder: string;
  readonly #context: Context;

  static make(context: Context, name: string): Copy {
    const folder = join(context.scratch, name);
    for (const file of listFiles()) cpSync(file, join(folder, file), { recursive: true });
    mkdirSync(join(folder, 'node_modules'));
    for (const module of readdirSync('node_modules')) {
      const [from, to] = [resolve('node_modules', module), join(folder, 'node_modules', module)];
      // Our own packages are relative symlinks. Copy them as is, so that they point into the copy.
      if (/^@?holdfast$/.test(module))
        cpSync(from, to, { recursive: true, verbatimSymlinks: true });
      else symlinkSync(from, to);
    }
    mkdirSync(join(folder, '.cache'));
    for (const part of readdirSync('.cache').filter((one) => SHARED_CACHE.test(one)))
      symlinkSync(resolve('.cache', part), join(folder, '.cache', part));
    return new Copy(context, folder);
  }

  private constructor(context: Context, folder: string) {
    this.#context = context;
    this.#folder = folder;
    this.#eventsPath = join(folder, 'events.jsonl');
  }

  /** Plants the mutants, and runs the files until the first failure. */
  runTests(selections: readonly Selection[], mutants: readonly Mutant[]): Promise<Outcome> {
    return this.#runChanged(selections, mutants, plant);
  }

  /** Runs a whole file, with a probe at each mutant's location. */
  runWithProbes(file: string, mutants: readonly Mutant[]): Promise<Outcome> {
    return this.#runChanged([{ file, hasProbes: true }], mutants, (source, own) =>
      addProbes(source, own, this.#eventsPath),
    );
  }

  /**
   * Changes the source files, runs the tests, and restores the files. It reads the originals from
   * the copy, because someone may edit the repository during a run.
   */
  async #runChanged(
    selections: readonly Selection[],
    mutants: readonly Mutant[],
    change: (source: string, own: readonly Mutant[]) => string,
  ): Promise<Outcome> {
    const originals = [...new Set(mutants.map(({ file }) => file))].map((file) => {
      const path = join(this.#folder, file);
      const source = readFileSync(path, 'utf8');
      const own = mutants.filter((mutant) => mutant.file === file);
      writeFileSync(path, change(source, own));
      return { path, source };
    });
    const outcome = await this.#run(selections);
    for (const { path, source } of originals) writeFileSync(path, source);
    return outcome;
  }

  async #run(selections: readonly Selection[]): Promise<Outcome> {
    const bail = !selections.some(({ hasProbes }) => hasProbes);
    const child = this.#startVitest(selections);
    this.#context.cleanup(() => child.kill('SIGKILL'));
    // Kill Vitest at the first failure. Its `--bail` option would wait for concurrent tests to
    // finish and clean up.
    const watchdog = setInterval(() => {
      const progress = bail ? this.#readEvents().filter(isProgress) : [];
      const culprit = findCulprit(progress);
      const slowestMs = selections.find(({ file }) => file === culprit?.file)?.slowestMs;
      const limitMs = slowestMs && culprit?.type === 'began' ? SUSPICIOUS_MS + slowestMs : HANG_MS;
      const quietMs = Date.now() - statSync(this.#eventsPath).mtimeMs;
      if (quietMs > limitMs || progress.some(isFailure)) child.kill('SIGKILL');
    }, 300);
    const [code] = await once(child, 'exit').finally(() => clearInterval(watchdog));
    const events = this.#readEvents();
    const progress = events.filter(isProgress);
    const passedFiles = progress.filter(({ type }) => type === 'closed').map(({ file }) => file);
    return { hasPassed: code === 0, events, passedFiles, culprit: findCulprit(progress) };
  }

  #startVitest(selections: readonly Selection[]): ChildProcess {
    writeFileSync(join(this.#folder, 'selection.json'), JSON.stringify(selections));
    writeFileSync(this.#eventsPath, '');
    // Make the log writable for everyone, because some tests run programs as another user.
    chmodSync(this.#eventsPath, 0o666);
    const files = selections.map(({ file }) => file);
    const paths = files.map((file) => join(this.#folder, file));
    const vitest = [process.execPath, 'node_modules/vitest/vitest.mjs', 'run', ...paths];
    // `--maxWorkers` doesn't apply to the projects in the Vitest configuration.
    const env = {
      ...process.env,
      NODE_EXTRA_CA_CERTS: '',
      VITEST_MAX_WORKERS: '1',
      HOLDFAST_TEST_ORDER: files.join(),
    };
    return spawn('unshare', [...ISOLATED, ...vitest], { cwd: this.#folder, env, stdio: 'ignore' });
  }

  #readEvents(): Event[] {
    const lines = readFileSync(this.#eventsPath, 'utf8').split('\n').slice(0, -1);
    return lines.map((line) => JSON.parse(line));
  }
}

function findCulprit(progress: readonly Progress[]): Progress | undefined {
  const latest = [...new Map(progress.map((event) => [event.id, event])).values()];
  return (
    progress.find(isFailure) ??
    latest.find(({ type }) => type === 'began') ??
    latest.find(({ type }) => type === 'opened')
  );
}

function isProgress(event: Event): event is Progress {
  return event.type !== 'reached';
}

function isFailure({ type }: Progress): boolean {
  return type === 'failed' || type === 'broken';
}
