/**
 * Supports supervised commands on Windows, where there are no process groups and detached processes
 * don't get a console.
 */
import { type ChildProcess, spawnSync } from 'node:child_process';
import { isatty } from 'node:tty';
import { backgroundClock as clock } from '../../base/node/system.ts';
import { systemProgram } from './windows-command.ts';

const TASKKILL_MS_MAX = 10_000;
/** taskkill's exit code when a process has already exited. */
const ALREADY_ENDED = 128;
const LAST_OUTPUT_MS = 1_000;

/** Kills a process and its descendants, except for any whose parent has already exited. */
export function killTree(root: ChildProcess): void {
  // Skip a process whose exit Node.js has reported, because from then on Windows can reuse its PID.
  if (root.pid === undefined || root.exitCode !== null || root.signalCode !== null) return;
  const { status } = spawnSync(
    systemProgram('taskkill.exe'),
    ['/pid', String(root.pid), '/t', '/f'],
    {
      stdio: 'ignore',
      windowsHide: true,
      timeout: TASKKILL_MS_MAX,
    },
  );
  root.kill('SIGKILL');
  if (status === 0 || status === ALREADY_ENDED) return;
  process.emitWarning(
    "taskkill failed, so some of the command's processes may still be running.",
    'HoldfastWarning',
  );
}

/**
 * Returns the standard streams for a detached process. On Windows, it can inherit files and pipes
 * but not a console.
 */
export function detachedStreams(): (number | 'pipe')[] {
  return [0, 1, 2].map((fd) => (process.platform === 'win32' && isatty(fd) ? 'pipe' : fd));
}

/** Connects the pipes of `detachedStreams` to the console. */
export function relayConsole(child: ChildProcess): void {
  const { stdin, stdout, stderr } = child;
  if (stdin) process.stdin.pipe(stdin).on('error', () => {});
  stdout?.pipe(process.stdout);
  stderr?.pipe(process.stderr);
  for (const output of [stdout, stderr].filter((pipe) => pipe !== null)) {
    // A leftover background process would keep the pipe open, and we'd never release the lock.
    child.once('exit', () => clock.wakeAt(clock.now() + LAST_OUTPUT_MS, () => output.destroy()));
  }
}
