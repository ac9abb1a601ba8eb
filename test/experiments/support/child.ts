/** Runs a proof's programs in child processes, and exchanges messages with them. */

import { type ChildProcess, fork } from 'node:child_process';
import type { Context } from '../../../scripts/experiment.ts';
import { SOURCE_FLAGS } from '../../../scripts/source.mjs';

/** Starts a TypeScript program, and returns the process along with its first message. */
export async function startChild<T>(
  context: Context,
  program: URL,
  args: readonly string[],
): Promise<[ChildProcess, T]> {
  const child = fork(program.pathname, args, {
    execArgv: SOURCE_FLAGS,
  });
  child.once('exit', (code, signal) => {
    if (child.connected || code !== 0) context.log(`${program.pathname}: ${signal ?? code}`);
  });
  context.cleanup(() => child.removeAllListeners('exit').kill('SIGKILL'));
  return [child, await nextMessage<T>(child)];
}

export function nextMessage<T>(child: ChildProcess): Promise<T> {
  return new Promise((resolve, reject) => {
    const onExit = (): void => reject(new Error('a child process exited before it responded'));
    child.once('exit', onExit);
    child.once('message', (message) => {
      child.off('exit', onExit);
      resolve(message as T);
    });
  });
}

/** Sends a message to a child process, and returns its response. */
export async function ask<T>(child: ChildProcess, message: string): Promise<T> {
  const response = nextMessage<T>(child);
  child.send(message);
  return response;
}

/** Returns a quantile of the values. For example, a `share` of 0.5 gives the median. */
export function quantile(values: readonly number[], share: number): number {
  const sorted = [...values].sort((a, b) => a - b);
  return sorted[Math.min(sorted.length - 1, Math.floor(sorted.length * share))] ?? 0;
}
