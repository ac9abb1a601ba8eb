/** `npm run prove -- --all`: runs programs one after the other, each in a process of its own, and prints a summary. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';

/** The exit code of an experiment that has held, but has missed a target of speed or score. */
export const BELOW_TARGET = 2;
/** Ends an experiment that hangs. The longest one, `follow`, takes a quarter of an hour on two cores. */
const LIMIT_MS = 1_800_000;
/** For unmounting disks and removing networks, between SIGTERM and SIGKILL. */
const CLEANUP_MS = 30_000;

/** `programs` has the arguments of Node.js by name. Resolves to whether all have held. */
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
  // In a process group of its own, so that its servers can be killed with it.
  const child = spawn(process.execPath, args, { stdio: ['ignore', 1, 2], detached: true });
  const killGroup = (): void => {
    try {
      process.kill(-child.pid!, 'SIGKILL');
    } catch {
      // No process is left.
    }
  };
  let stopped: string | undefined;
  const stop = (why: string): void => {
    // Ctrl-C arrives both from the terminal and from npm. A second signal would end the clean-up.
    if (!stopped) child.kill('SIGTERM');
    stopped = why;
    timers.push(setTimeout(killGroup, CLEANUP_MS));
  };
  const timers = [setTimeout(stop, limitMs, 'FAILED: time limit')];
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
