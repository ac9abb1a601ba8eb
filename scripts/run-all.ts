/**
 * `npm run prove -- --all` runs the experiments sequentially, each in its own process, and prints a
 * summary.
 */
import { spawn } from 'node:child_process';
import { once } from 'node:events';

/** The exit code for an experiment that passed but missed a speed or score target. */
export const BELOW_TARGET = 2;
/** The timeout for one experiment. The longest, `follow`, takes 15 minutes on two cores. */
const LIMIT_MS = 1_800_000;
/** The grace period between SIGTERM and SIGKILL, for unmounting disks and removing networks. */
const CLEANUP_MS = 30_000;

/** `programs` maps each name to its Node.js arguments. Resolves to true if they all pass. */
export async function runAll(
  programs: ReadonlyMap<string, readonly string[]>,
  limitMs = LIMIT_MS,
): Promise<boolean> {
  const rows: { name: string; seconds: number; verdict: string }[] = [];
  for (const [name, args] of programs) {
    console.log(`\n── ${name} (${rows.length + 1} of ${programs.size})`);
    const beganMs = performance.now();
    const verdict = await runOne(args, limitMs);
    rows.push({ name, seconds: (performance.now() - beganMs) / 1_000, verdict });
    if (verdict === 'INTERRUPTED') break;
  }
  const held = rows.filter(({ verdict }) => verdict.startsWith('held')).length;
  const total = rows.reduce((sum, { seconds }) => sum + seconds, 0);
  rows.push({ name: 'all', seconds: total, verdict: `${held} of ${programs.size} held` });
  console.log('');
  for (const { name, seconds, verdict } of rows) {
    console.log(`${name.padEnd(20)} ${seconds.toFixed(0).padStart(5)} s  ${verdict}`);
  }
  return held === programs.size;
}

async function runOne(args: readonly string[], limitMs: number): Promise<string> {
  // Use a separate process group, so that the experiment's servers can be killed along with it.
  const child = spawn(process.execPath, args, { stdio: ['ignore', 1, 2], detached: true });
  const killGroup = (): void => {
    try {
      process.kill(-child.pid!, 'SIGKILL');
    } catch {
      // All of the processes have already exited.
    }
  };
  let stopped: string | undefined;
  const stop = (why: string): void => {
    // Both the terminal and npm deliver Ctrl-C, and a second signal would interrupt cleanup.
    if (!stopped) child.kill('SIGTERM');
    stopped = why;
    timers.push(setTimeout(killGroup, CLEANUP_MS));
  };
  const timers = [setTimeout(stop, limitMs, 'FAILED: timed out')];
  const interrupt = (): void => stop('INTERRUPTED');
  process.on('SIGINT', interrupt).on('SIGTERM', interrupt);
  const [code] = await once(child, 'exit');
  process.off('SIGINT', interrupt).off('SIGTERM', interrupt);
  for (const timer of timers) clearTimeout(timer);
  killGroup();
  if (stopped) return stopped;
  if (code === BELOW_TARGET) return 'held, below its target';
  return code === 0 ? 'held' : 'FAILED';
}
