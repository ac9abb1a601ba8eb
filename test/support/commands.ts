/** Runs CLI commands inside the test process. */
import { Readable } from 'node:stream';
import { expect, onTestFinished, vi } from 'vitest';
import { escapeControls } from '../../packages/holdfast/src/base/text.ts';
import type { Command } from '../../packages/holdfast/src/cli/command.ts';
import { exitCodeOf } from '../../packages/holdfast/src/cli/exit-codes.ts';
import { connect, type LockClient } from '../../packages/holdfast/src/client/client.ts';
import { HoldfastError } from '../../packages/holdfast/src/model/errors.ts';
import { temporaryDirectory } from './directory.ts';

export interface Output {
  readonly code: number;
  /** Standard output. */
  readonly out: string;
  /** Standard error. */
  readonly said: string;
}

/** The output of a command that succeeds. */
export const printed = (out = ''): Output => ({ code: 0, out, said: '' });

/** The output of a command that fails with a message that contains `text`. */
export function failed(code: number, text: string): Output {
  return { code, out: '', said: expect.stringContaining(text) };
}

/**
 * Runs a command and captures its output, reporting a `HoldfastError` the way `main.ts` does. Only
 * one command can run at a time.
 */
export async function runCommand(
  command: Pick<Command, 'run'>,
  args: readonly string[],
  input = '',
): Promise<Output> {
  let [out, said] = ['', ''];
  const write = (chunk: string | Uint8Array, done?: unknown): boolean => {
    out += Buffer.from(chunk).toString();
    if (typeof done === 'function') done();
    return true;
  };
  const stdin = Readable.from([Buffer.from(input)]) as typeof process.stdin;
  const spies = [
    vi.spyOn(console, 'log').mockImplementation((line) => write(`${line}\n`)),
    vi.spyOn(console, 'error').mockImplementation((line) => (said += `${line}\n`)),
    vi.spyOn(process.stdout, 'write').mockImplementation(write),
    vi.spyOn(process, 'stdin', 'get').mockReturnValue(stdin),
  ];
  // If the command hangs, later tests must not inherit the spies.
  const restore = (): void => {
    for (const spy of spies.splice(0)) spy.mockRestore();
  };
  onTestFinished(restore);
  const listeners = process.listeners('SIGTERM');
  try {
    const code = await command.run(args);
    return { code, out, said };
  } catch (error) {
    if (!HoldfastError.is(error)) throw error;
    return {
      code: exitCodeOf(error),
      out,
      said: `${said}holdfast: ${escapeControls(error.message)}\n`,
    };
  } finally {
    restore();
    // Commands don't remove their signal handlers, because they expect the process to exit.
    for (const added of process.listeners('SIGTERM').filter((one) => !listeners.includes(one))) {
      process.off('SIGTERM', added).off('SIGINT', added);
    }
  }
}

export interface TestStore {
  readonly url: string;
  /** Runs a command with this store as its `--url`. */
  run(command: Command, ...args: string[]): Promise<Output>;
  connectAs(holder: string): Promise<LockClient>;
}

/** Opens a store, in a temporary directory by default. Its clients close when the test ends. */
export async function openTestStore(url: string = temporaryDirectory()): Promise<TestStore> {
  const connectAs = async (holder: string): Promise<LockClient> => {
    const client = await connect(url, { holder, ttl: '10m', log: () => {} });
    onTestFinished(() => client.close());
    return client;
  };
  // Connect a client first so that it owns the directory. Otherwise, every command would have to
  // load the store.
  await connectAs('owner');
  return {
    url,
    run: (command, ...args) => runCommand(command, [...args, '--url', url]),
    connectAs,
  };
}
