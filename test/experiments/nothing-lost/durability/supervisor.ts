/**
 * Runs the process under test, collects its reports from outside, and compares them with the store
 * afterward.
 */
import { type ChildProcess, spawn } from 'node:child_process';
import { LocksWriter } from '#support/locks-writer.ts';
import { HoldfastError } from '../../../../packages/holdfast/src/model/errors.ts';
import type { Script } from './child.ts';

export interface RunResult {
  /**
   * The revision of each acknowledged put, by index. It's 0 if the process didn't know the
   * revision.
   */
  readonly acknowledged: ReadonlyMap<number, number>;
  readonly errors: readonly string[];
  /** True if the process acknowledged a put after it had reported an error. */
  readonly afterError: boolean;
  /** True if the script ran to completion. */
  readonly ended: boolean;
  readonly signal: NodeJS.Signals | null;
  readonly code: number | null;
  /** The first part of the process's stderr. */
  readonly stderr: string;
}

const STDERR_LENGTH_MAX = 2_000;

export interface Running {
  readonly child: ChildProcess;
  /** Sends a signal to the whole process group, which includes strace. */
  signal(name: NodeJS.Signals): void;
  /** The puts that have been acknowledged so far. The map grows while the process runs. */
  readonly acknowledged: ReadonlyMap<number, number>;
  readonly finished: Promise<RunResult>;
}

/** Starts the bundled `child.ts`. `prefix` is a command to run it under, such as strace. */
export function start(program: string, script: Script, prefix: readonly string[] = []): Running {
  const command = [...prefix, process.execPath, program, JSON.stringify(script)];
  const child = spawn(command[0]!, command.slice(1), {
    detached: true,
    // strace counts system calls per thread, so use a single pool thread to keep the counts
    // predictable.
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
  /** How many acknowledged writes are missing or have the wrong revision. */
  readonly lost: number;
  /** How many acknowledged writes share their revision with another change. */
  readonly reused: number;
  /**
   * Why the store couldn't be opened, if it couldn't. All acknowledged writes then count as lost.
   */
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

/**
 * Returns the revision of every put in the store, by index, and the revision of the next change.
 */
async function readHistory(path: string): Promise<{ history: Map<number, number>; next: number }> {
  const backend = await LocksWriter.open(path, { create: false });
  try {
    return { history: await backend.versions('key/'), next: await backend.write('next') };
  } finally {
    await backend.close();
  }
}

/**
 * Returns the strace command that injects a fault into one system call, optionally only on one
 * file. It doesn't use the faster seccomp mode, which can't count calls.
 */
export function strace(call: string, action: string, file?: string): string[] {
  const inject = `inject=${call}:${action}`;
  const path = file === undefined ? [] : ['-P', file];
  return ['strace', '-f', '-qqq', ...path, '-e', `trace=${call}`, '-e', inject, '-o', '/dev/null'];
}
