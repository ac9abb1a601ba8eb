/**
 * Four processes share a directory without a server. They take locks and write while the
 * directory's owner is killed, or paused until another process takes over. The store writes
 * checkpoints constantly, so many pauses interrupt one.
 *
 * Writes acknowledged by any current or former owner must survive. Tokens must keep increasing,
 * stale holders must not write, and each takeover should finish within a second.
 *
 * Control: the same writes go to an unguarded register in the same order. There, a holder that was
 * paused past its lease overwrites newer values.
 */
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import { openBackend } from '../../../packages/holdfast/src/backend/open.ts';
import { seededRandom } from '../../../packages/holdfast/src/base/random.ts';
import { ownerOf } from '../../../packages/holdfast/src/storage/file/owner.ts';
import type { Context, Experiment, Report } from '../../../scripts/experiment.ts';
import { type Acknowledged, nowMs, WorkerPool } from './shared/worker-pool.ts';

const PROCESSES = 4;
const TTL_MS = 1_500;
const TAKEOVER_MS_MAX = 1_000;
/** We consider a takeover to have failed if it takes longer than this. */
const TIMEOUT_MS = 20_000;
/** The time between faults, which lets every process get back to work. */
const PAUSE_MS = 400;

export const experiment: Experiment = {
  about: "processes that share a directory don't lose writes when its owner is killed or paused",
  run,
};

async function run(context: Context): Promise<Report> {
  const faults = Number(context.options.times ?? (context.long ? 200 : 6));
  const holders = context.long ? 10 : 2;
  const directory = join(context.scratch, 'data');
  const workers = new WorkerPool(directory, TTL_MS);
  context.cleanup(() => workers.killAll());
  await Promise.all(Array.from({ length: PROCESSES }, () => workers.start()));
  const random = seededRandom(context.seed);
  const killed: number[] = [];
  const stopped: number[] = [];
  for (let at = 0; at < faults; at++) {
    await pause(PAUSE_MS + random.integer(0, 200));
    const owner = ownerPid(directory);
    if (at % 2 === 0) {
      killed.push(await kill(workers, owner));
      context.log(`owner ${owner} killed: ${killed.at(-1)!.toFixed(0)} ms to the next write`);
      await workers.start();
    } else {
      stopped.push(await stopOwner(workers, owner));
      context.log(`owner ${owner} stopped: ${stopped.at(-1)!.toFixed(0)} ms to the next write`);
      await within(workers.acknowledgedSince(nowMs()), 'write after a stop');
    }
  }
  for (let at = 0; at < holders; at++) await stopHolder(workers, directory);
  await pause(PAUSE_MS);
  await workers.finish();
  return report(context, workers, { directory, killed, stopped, holders });
}

function ownerPid(directory: string): number {
  const owner = ownerOf(directory);
  if (!owner) throw new Error('the directory has no owner');
  return owner.pid;
}

async function kill(workers: WorkerPool, pid: number): Promise<number> {
  const killedAtMs = nowMs();
  const next = workers.acknowledgedSince(killedAtMs);
  process.kill(pid, 'SIGKILL');
  return (await within(next, 'takeover')) - killedAtMs;
}

/**
 * Pauses the directory's owner until another process has a write acknowledged, and returns how long
 * that took.
 */
async function stopOwner(workers: WorkerPool, pid: number): Promise<number> {
  process.kill(pid, 'SIGSTOP');
  const stoppedAtMs = nowMs();
  try {
    const next = workers.acknowledgedSince(stoppedAtMs);
    return (await within(next, 'takeover')) - stoppedAtMs;
  } finally {
    process.kill(pid, 'SIGCONT');
  }
}

/**
 * Pauses a lock holder between its last check and its write, until its lease has expired. It picks
 * a process that doesn't own the directory.
 */
async function stopHolder(workers: WorkerPool, directory: string): Promise<void> {
  const stopped = new Promise<number>((resolve) => {
    workers.onHolder = (pid) => {
      if (pid === ownerPid(directory)) return;
      workers.onHolder = undefined;
      process.kill(pid, 'SIGSTOP');
      resolve(pid);
    };
  });
  const pid = await within(stopped, 'lock holder');
  await pause(TTL_MS * 2);
  process.kill(pid, 'SIGCONT');
}

async function within<T>(promise: Promise<T>, what: string): Promise<T> {
  const over = new AbortController();
  const late = pause(TIMEOUT_MS, undefined, { signal: over.signal }).then(
    () => Promise.reject(new Error(`no ${what} within ${TIMEOUT_MS / 1_000} s`)),
    () => new Promise<never>(() => {}),
  );
  try {
    return await Promise.race([promise, late]);
  } finally {
    over.abort();
  }
}

interface Faults {
  readonly directory: string;
  readonly killed: readonly number[];
  readonly stopped: readonly number[];
  readonly holders: number;
}

async function report(context: Context, workers: WorkerPool, injected: Faults): Promise<Report> {
  const takeovers = ownerOf(injected.directory)!.term - 1;
  const missing = await lostWrites(injected.directory, workers.acknowledged);
  for (const line of [...missing.slice(0, 5), ...workers.errors.slice(0, 5)]) context.log(line);
  const killed = summarize(injected.killed);
  const stopped = summarize(injected.stopped);
  const results = {
    'owners killed': injected.killed.length,
    'takeover ms from a killed owner, median': killed.median,
    'takeover ms from a killed owner, max': killed.max,
    'owners stopped': injected.stopped.length,
    'takeover ms from a stopped owner, median': stopped.median,
    'takeover ms from a stopped owner, max': stopped.max,
    'holders stopped past their lease': injected.holders,
    takeovers,
    grants: workers.grants,
    'tokens that did not rise': workers.nonIncreasingTokens,
    'writes acknowledged': workers.acknowledged.length,
    'writes with an unknown outcome': workers.unknown,
    'acknowledged writes lost': missing.length,
    'register updates accepted': workers.accepted,
    'stale writes rejected': workers.refused,
    'register updates lost': workers.lost.guarded,
    'two-holder moments': workers.twoHolders,
    'unexpected errors': workers.errors.length,
  };
  const control = { 'register updates lost without a guard': workers.lost.open };
  const ok =
    takeovers >= injected.killed.length + injected.stopped.length &&
    missing.length === 0 &&
    workers.nonIncreasingTokens === 0 &&
    workers.lost.guarded === 0 &&
    workers.twoHolders === 0 &&
    workers.refused > 0 &&
    workers.errors.length === 0 &&
    workers.lost.open > 0;
  const meetsTargets = Math.max(killed.max, stopped.max) <= TAKEOVER_MS_MAX;
  return { ok, meetsTargets, results, control };
}

function summarize(takeovers: readonly number[]): {
  readonly median: number;
  readonly max: number;
} {
  const sorted = [...takeovers].sort((a, b) => a - b);
  const at = (index: number): number => Math.round(sorted[index] ?? Number.POSITIVE_INFINITY);
  return { median: at(Math.floor(sorted.length / 2)), max: at(sorted.length - 1) };
}

/** Lists the acknowledged writes that are missing or have the wrong revision. */
async function lostWrites(
  directory: string,
  acknowledged: readonly Acknowledged[],
): Promise<string[]> {
  const backend = await openBackend(`file:${directory}`);
  const missing: string[] = [];
  try {
    for (const { key, revision } of acknowledged) {
      const { items } = await backend.records({ exactly: [key] });
      if (items[0]?.version === revision) continue;
      missing.push(`${key} of revision ${revision}: ${items[0]?.version ?? 'gone'}`);
    }
  } finally {
    await backend.close();
  }
  return missing;
}
