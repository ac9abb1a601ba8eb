/** Runs the `npm start` demo in its own process group, the way a terminal would. */
import { type SpawnOptions, spawn } from 'node:child_process';
import { once } from 'node:events';
import type { DemoState } from '../../demo/protocol.ts';
import { eventually } from './waiting.ts';

const START_MS_MAX = 300_000;

export interface Demo {
  readonly url: string;
  readonly pid: number;
  /** How long it took until the console responded. */
  readonly startMs: number;
  /** Resolves with the exit code, once every process of the demo has closed its output. */
  readonly closed: Promise<number | null>;
  output(): string;
  readState(): Promise<DemoState>;
  /** Signals every process, like Ctrl-C does. */
  signalAll(signal: NodeJS.Signals): void;
}

export async function startDemo(
  [program, ...args]: readonly [string, ...string[]],
  options: SpawnOptions = {},
): Promise<Demo> {
  const startedMs = performance.now();
  const child = spawn(program, args, { ...options, detached: true, stdio: 'pipe' });
  const closed = once(child, 'close').then(([code]) => code as number | null);
  let output = '';
  for (const stream of [child.stdout, child.stderr])
    stream.on('data', (chunk) => {
      output += chunk;
    });
  const signalAll = (signal: NodeJS.Signals): void => {
    try {
      process.kill(-child.pid!, signal);
    } catch {
      // Every process has already exited.
    }
  };

  const findUrl = () => /running at (http:\S+)/.exec(output)?.[1];
  try {
    await eventually(
      () => findUrl() !== undefined || child.exitCode !== null,
      'the demo',
      START_MS_MAX,
    );
    await (await fetch(findUrl()!)).text();
  } catch (cause) {
    signalAll('SIGKILL');
    throw new Error(`The demo didn't start:\n${output}`, { cause });
  }
  const url = findUrl()!;
  return {
    url,
    pid: child.pid!,
    startMs: Math.round(performance.now() - startedMs),
    closed,
    output: () => output,
    readState: async () => (await (await fetch(`${url}demo/state`)).json()) as DemoState,
    signalAll,
  };
}
