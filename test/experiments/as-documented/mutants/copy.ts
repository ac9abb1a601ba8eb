/** A copy of the repository, in which one fault at a time is planted and tests are run. */
import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import {
  cpSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { join, resolve } from 'node:path';
import type { Context } from '../../../../scripts/experiment.ts';
import { type Mutation, plant } from './mutations.ts';

/** Many faults make a test wait for ever, so the usual minute for each would be most of the run. */
const TEST_MS_MAX = 20_000;
/** An endless loop also stops the timeouts of its tests. */
const HANG_MS = 45_000;

export interface Failure {
  readonly file: string;
  /** The first test that has failed. Absent if the file does not load, hangs, or has an unhandled error. */
  readonly test?: string;
}

export function listFiles(patterns: readonly string[] = []): string[] {
  const args = ['ls-files', ...patterns.map((pattern) => `:(glob)${pattern}`)];
  return execFileSync('git', args, { encoding: 'utf8' }).trimEnd().split('\n');
}

export class Copy {
  readonly #folder: string;
  readonly #context: Context;

  static make(context: Context, name: string): Copy {
    const folder = join(context.scratch, name);
    for (const file of listFiles()) cpSync(file, join(folder, file), { recursive: true });
    mkdirSync(join(folder, 'node_modules'));
    for (const module of readdirSync('node_modules')) {
      const [from, to] = [resolve('node_modules', module), join(folder, 'node_modules', module)];
      // Our own packages are relative links, which must lead into the copy.
      if (/^@?holdfast$/.test(module))
        cpSync(from, to, { recursive: true, verbatimSymlinks: true });
      else symlinkSync(from, to);
    }
    return new Copy(context, folder);
  }

  private constructor(context: Context, folder: string) {
    this.#context = context;
    this.#folder = folder;
  }

  async withFault<T>(mutation: Mutation, work: () => Promise<T>): Promise<T> {
    const path = join(this.#folder, mutation.file);
    const source = readFileSync(path, 'utf8');
    writeFileSync(path, plant(source, mutation));
    try {
      return await work();
    } finally {
      writeFileSync(path, source);
    }
  }

  /** Runs the files in order until a test fails. `only` is the name of a test, and `coverage` a file to write. */
  async runTests(
    files: readonly string[],
    { only, coverage = '' }: { only?: string | undefined; coverage?: string } = {},
  ): Promise<Failure | undefined> {
    const progress = join(this.#folder, 'progress.txt');
    writeFileSync(progress, '');
    const vitest = [
      ...['node_modules/vitest/vitest.mjs', 'run', ...files, '--bail=1'],
      ...[`--testTimeout=${TEST_MS_MAX}`, '--reporter=./scripts/progress-reporter.mjs'],
      ...(only ? ['-t', only.replaceAll(' > ', ' ').replace(/[^\w ]/g, '.')] : []),
    ];
    const env = {
      ...process.env,
      // The option `--maxWorkers` does not reach the projects of the configuration.
      VITEST_MAX_WORKERS: '1',
      HOLDFAST_TEST_ORDER: files.join(),
      HOLDFAST_TEST_PROGRESS: progress,
      HOLDFAST_TEST_COVERAGE: coverage,
    };
    // At the end of a PID namespace, the servers that the tests have started end, too.
    const isolated = ['--pid', '--fork', '--kill-child', '--mount-proc', process.execPath];
    const child = spawn('unshare', [...isolated, ...vitest], {
      cwd: this.#folder,
      env,
      stdio: 'ignore',
    });
    this.#context.cleanup(() => child.kill('SIGKILL'));
    let failure: Failure | undefined;
    // After a failure, Vitest would still wait for the tests that run beside it, and for their clean-up.
    const watchdog = setInterval(() => {
      const seen = readFailure(progress);
      if (!seen.test && Date.now() - statSync(progress).mtimeMs < HANG_MS) return;
      failure ??= seen;
      child.kill('SIGKILL');
    }, 200);
    const [code] = await once(child, 'exit').finally(() => clearInterval(watchdog));
    return failure ?? (code === 0 ? undefined : readFailure(progress));
  }
}

function readFailure(progress: string): Failure {
  const text = readFileSync(progress, 'utf8');
  const [, file, test] = /^failed: (\S+) › (.*?): /m.exec(text) ?? [];
  return file && test ? { file, test } : { file: /^running: ([^,]+),/m.exec(text)?.[1] ?? '' };
}
