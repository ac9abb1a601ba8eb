/** Runs the `holdfast` CLI in a separate process, for tests that need a real process. */

import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { bundled } from '../../scripts/bundled.ts';

const ROOT = new URL('../..', import.meta.url).pathname;
/** The path of the CLI, bundled the same way as in the published package. */
export const MAIN: string = bundled('packages/holdfast/src/cli/main.ts');

export interface Run {
  readonly child: ChildProcess;
  /** Returns what the process has written to standard error so far. */
  stderr(): string;
  /** Resolves with the exit code, or with null if a signal killed the process. */
  readonly ended: Promise<number | null>;
}

/** Runs a `holdfast` command. */
export function holdfast(args: readonly string[]): Run {
  const child = spawn(process.execPath, [MAIN, ...args], {
    cwd: ROOT,
    stdio: ['ignore', 'ignore', 'pipe'],
  });
  let errors = '';
  child.stderr.on('data', (chunk: Buffer) => {
    errors += chunk.toString();
  });
  const ended = once(child, 'close').then(([code]) => code as number | null);
  return { child, stderr: () => errors, ended };
}

/** Resolves when the output matches the pattern. */
export async function waitForOutput(run: Run, pattern: RegExp): Promise<RegExpExecArray> {
  for (;;) {
    const match = pattern.exec(run.stderr());
    if (match) return match;
    if (run.child.exitCode !== null) throw new Error(run.stderr());
    await Promise.race([once(run.child.stderr!, 'data'), run.ended]);
  }
}
