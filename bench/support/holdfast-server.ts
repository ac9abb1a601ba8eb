/** Starts our server from the built package in a separate process, as users run it. */
import { type ChildProcess, spawn, spawnSync } from 'node:child_process';
import { existsSync } from 'node:fs';
import { setTimeout as pause } from 'node:timers/promises';
import { systemClock } from '../../packages/holdfast/src/base/node/system.ts';
import { accepts, freePort } from '../../test/support/servers/daemon.ts';

export interface HoldfastServer {
  readonly port: number;
  readonly pid: number;
  readonly directory: string;
  /** Duration of the build that preceded the start. */
  readonly builtInMs: number;
  stop(): Promise<void>;
}

const READY_MS = 20_000;

export async function startHoldfast(
  directory: string,
  args: readonly string[] = [],
): Promise<HoldfastServer> {
  const from = systemClock.now();
  build();
  const builtInMs = systemClock.now() - from;
  const port = await freePort();
  const child = spawn(
    process.execPath,
    [
      'packages/holdfast/dist/cli/main.js',
      'server',
      'run',
      '--store',
      `file:${directory}`,
      '--listen',
      `127.0.0.1:${port}`,
      ...args,
    ],
    { stdio: ['ignore', 'ignore', 'pipe'] },
  );
  let log = '';
  child.stderr.on('data', (chunk) => {
    log += chunk;
  });
  const giveUpAt = performance.now() + READY_MS;
  while (!(await accepts(port))) {
    if (child.exitCode !== null || performance.now() > giveUpAt) {
      child.kill('SIGKILL');
      throw new Error(`the server did not start:\n${log}`);
    }
    await pause(20);
  }
  return { port, pid: child.pid!, directory, builtInMs, stop: () => stopProcess(child) };
}

function build(): void {
  if (existsSync('packages/holdfast/dist/cli/main.js') && process.env.HOLDFAST_BUILT === '1')
    return;
  const built = spawnSync(process.execPath, ['scripts/build.mjs'], { encoding: 'utf8' });
  if (built.status !== 0) throw new Error(`the build failed:\n${built.stdout}${built.stderr}`);
}

function stopProcess(child: ChildProcess): Promise<void> {
  return new Promise((resolve) => {
    child.once('exit', () => resolve());
    if (child.exitCode !== null) resolve();
    child.kill('SIGTERM');
  });
}
