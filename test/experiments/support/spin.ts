/** Runs the Spin model checker and parses its output. */
import { execFile } from 'node:child_process';
import { copyFile } from 'node:fs/promises';
import { join } from 'node:path';
import { promisify } from 'node:util';
import type { Context } from '../../../scripts/experiment.ts';

/** Values for a model's macros. */
export type Macros = Readonly<Record<string, number | string>>;

export interface Search {
  readonly model: URL;
  readonly macros: Macros;
  readonly timeoutMs: number;
  /**
   * Skips optimizing the verifier, for searches so short that compiling would take longer than
   * running.
   */
  readonly isShort?: boolean;
}

const MODEL = 'model.pml';

export function toAssignments(macros: Macros): string[] {
  return Object.entries(macros).map(([name, value]) => `${name}=${value}`);
}

/** Builds and runs a verifier, and returns what it printed. */
export async function runSpin(
  context: Context,
  { model, macros, timeoutMs, isShort }: Search,
): Promise<string> {
  const stop = new AbortController();
  context.cleanup(() => stop.abort());
  const options = { cwd: context.scratch, signal: stop.signal, timeout: timeoutMs };
  const execute = (command: string, args: string[]) => promisify(execFile)(command, args, options);
  const [optimization, hashBits] = isShort ? ['-O0', 20] : ['-O2', 25];
  const settings = ['-DSAFETY', '-DNOREDUCE', '-DMEMLIM=2000'];
  await copyFile(model, join(context.scratch, MODEL));
  await execute('spin', [...toAssignments(macros).map((macro) => `-D${macro}`), '-a', MODEL]);
  await execute('gcc', [optimization, '-w', ...settings, '-o', 'pan', 'pan.c']);
  return (await execute('./pan', ['-n', `-w${hashBits}`])).stdout;
}

/**
 * Checks that the search covered every state. The verifier also reports zero errors when it runs
 * out of depth or memory.
 */
export function isComplete(output: string): boolean {
  return (
    output.includes('Full statespace search') &&
    !/not completed|too small|MEMLIM|out of memory/.test(output)
  );
}

export function findViolation(output: string): string {
  return /assertion violated\W+(\w+)/.exec(output)?.[1] ?? 'none';
}

export function countStates(output: string): number {
  return Number(/(\S+) states, stored/.exec(output)?.[1]);
}

export function readMemoryMiB(output: string): number {
  return Number(/(\S+)\s+total actual memory/.exec(output)?.[1]);
}
