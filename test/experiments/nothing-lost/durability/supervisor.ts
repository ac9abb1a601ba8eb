/**
 * Runs the process under test, collects its reports from outside, and compares them with the store
 * afterward.
 */
import { type ChildProcess, spawn } from 'node:child_process';
import { LocksWriter } from '#support/locks-writer.ts';
import { HoldfastError } from '../../../../packages/holdfast/src/model/errors.ts';
import type { Script } from './child.ts';

export interface RunResult {
  /** Index → revision; 0 if the process did not know the revision. */
  readonly acknowledged: ReadonlyMap<number, number>;
  readonly errors: readonly string[];
  /** An acknowledgement came after an error. */
  readonly afterError: boolean;
  /** The script was completed. */
  readonly ended: boolean;
  readonly signal: NodeJS.Signals | null;
  readonly code: number | null;
  /** The beginning of its standard error. */
  readonly stderr: string;
}

const STDERR_LENGTH_MAX = 2_000;

export interface Running {
  readonly child: ChildProcess;
  /** Sends a signal to the whole process group, which includes strace. */
  signal(name: NodeJS.Signals): void;
  /** All acknowledgements so far; grows. */
  readonly acknowledged: ReadonlyMap<number, number>;
  readonly finished: Promise<RunResult>;
}

/** Starts the process under test (`child.ts`, compiled), behind `prefix` (strace, for one). */
export function start(program: string, script: Script, prefix: readonly string[] = []): Running {
  const command = [...prefix, process.execPath, program, JSON.stringify(script)];
  const child = spawn(command[0]!, command.slice(1), {
    detached: true,
    // strace counts calls for each thread. With one thread in the pool there are only two counts.
    env: { ...process.env, UV_THREADPOOL_SIZE: '1' },
    stdio: ['ignore', 'pipe', 'pipe'],
  });
  const acknowledged = new Map<number, number>();
  const errors: string[] = [];
  let afterError = false;
  let ended = false;
  const parseReport = (line: string): void => {
    const [kind, first, second] = line.split(' ');
    if (kind === 'a') {
      acknowledged.set(Number(first), Number(second));
      if (errors.length > 0) afterError = true;
    } else if (kind === 'e') errors.push(first!);
    else if (kind === 'end') ended = true;
  };
  let rest = '';
  child.stdout!.setEncoding('utf8').on('data', (chunk: string) => {
    const lines = (rest + chunk).split('\n');
    rest = lines.pop()!;
    lines.forEach(parseReport);
  });
  let stderr = '';
  child.stderr!.setEncoding('utf8').on('data', (chunk: string) => {
    stderr = (stderr + chunk).slice(0, STDERR_LENGTH_MAX);
  });
  const finished = new Promise<RunResult>((resolve, reject) => {
    child.once('error', reject);
    child.once('close', (code, signal) =>
      resolve({ acknowledged, errors, afterError, ended, signal, code, stderr }),
    );
  });
  const signal = (name: NodeJS.Signals): void => {
    if (child.pid !== undefined && child.exitCode === null && child.signalCode === null) {
      process.kill(-child.pid, name);
    }
  };
  return { child, signal, acknowledged, finished };
}

export interface Verdict {
  /** Acknowledged writes that are missing or have another revision. */
  readonly lost: number;
  /** Acknowledged writes whose revision belongs to another change, too. */
  readonly reused: number;
  /** Why the store could not be opened; all acknowledged writes then count as lost. */
  readonly refused: string | undefined;
}

/** Opens the store and compares its history with the acknowledged writes. */
export async function verify(
  path: string,
  acknowledged: ReadonlyMap<number, number>,
): Promise<Verdict> {
  try {
    const { history, next } = await readHistory(path);
    let lost = 0;
    let reused = 0;
    for (const [index, revision] of acknowledged) {
      const found = history.get(index);
      if (found === undefined || (revision !== 0 && found !== revision)) lost++;
      if (revision >= next) reused++;
    }
    const revisions = [...acknowledged.values()].filter((revision) => revision !== 0);
    reused += revisions.length - new Set(revisions).size;
    return { lost, reused, refused: undefined };
  } catch (error) {
    const refused = HoldfastError.from(error);
    return { lost: acknowledged.size, reused: 0, refused: `${refused.code}: ${refused.message}` };
  }
}

/** The revision of every put in the store, by index, and the revision of the next change. */
async function readHistory(path: string): Promise<{ history: Map<number, number>; next: number }> {
  const backend = await LocksWriter.open(path, { create: false });
  try {
    return { history: await backend.versions('key/'), next: await backend.write('next') };
  } finally {
    await backend.close();
  }
}

/**
 * Returns the strace command that injects a fault into one system call, on all files or on one. It
 * does not use the faster seccomp mode, which cannot count calls.
 */
export function strace(call: string, action: string, file?: string): string[] {
  const inject = `inject=${call}:${action}`;
  const path = file === undefined ? [] : ['-P', file];
  return ['strace', '-f', '-qqq', ...path, '-e', `trace=${call}`, '-e', inject, '-o', '/dev/null'];
}
