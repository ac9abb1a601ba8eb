/**
 * Runs a fuzzer, and checks that it doesn't hang or leak memory.
 *
 * A thread can't detect its own hang, so the fuzzer calls `heartbeat` for each input while another
 * thread watches. If progress stops, that thread reports the hang by printing the seed and killing
 * the process.
 */
import { memoryUsage } from 'node:process';
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import { Worker } from 'node:worker_threads';
import { HoldfastError } from '../../packages/holdfast/src/model/errors.ts';

/**
 * How much the heap may have grown after a full garbage collection. Even a small leak on every
 * input soon exceeds this.
 */
const RETAINED_BYTES_MAX: number = 16 * 2 ** 20;
/** How much the process's memory may grow, including uncollected garbage. */
const GROWN_BYTES_MAX: number = 256 * 2 ** 20;
/**
 * How long an input may run before it counts as a hang. No input takes this long, even on a busy
 * machine.
 */
const STALL_MS = 60_000;

/**
 * Shared with the monitor thread: the number of inputs started so far, and the latest input's seed.
 */
const beats = new Int32Array(new SharedArrayBuffer(8));

/** Tells the monitor thread that a new input is starting. Call it before every input. */
export function heartbeat(seed: number): void {
  beats[1] = seed;
  Atomics.add(beats, 0, 1);
}

/**
 * Returns the target with the given name, or all targets if no name is given. Throws if the name is
 * unknown.
 */
export function selectTargets<T extends { readonly name: string }>(
  all: readonly T[],
  name: string | true | undefined,
): readonly T[] {
  if (name === undefined) return all;
  const selected = all.filter((target) => target.name === name);
  if (selected.length > 0) return selected;
  const names = all.map((target) => target.name).join(', ');
  throw new HoldfastError('invalid-argument', `--target is one of ${names}, not ${name}`);
}

export interface Checked<T> {
  readonly result: T;
  readonly retainedBytes: number;
  readonly grownBytes: number;
  readonly leaksMemory: boolean;
}

/**
 * Runs a fuzzer and measures its memory growth. `warmUp` runs first, so that one-time allocations
 * aren't counted. A hang kills the process.
 */
export async function runChecked<T>(
  name: string,
  warmUp: () => unknown,
  callback: () => T | Promise<T>,
  stallMs: number = STALL_MS,
): Promise<Checked<T>> {
  const stop = startMonitor(name, stallMs);
  try {
    await warmUp();
    const before = retained();
    const rss = memoryUsage.rss();
    const result = await callback();
    const grownBytes = memoryUsage.rss() - rss;
    const retainedBytes = retained() - before;
    const leaksMemory = retainedBytes > RETAINED_BYTES_MAX || grownBytes > GROWN_BYTES_MAX;
    return { result, retainedBytes, grownBytes, leaksMemory };
  } finally {
    await stop();
  }
}

export const mebibytes = (bytes: number): number => Math.round((bytes / 2 ** 20) * 10) / 10;

let collect: (() => void) | undefined;

function retained(): number {
  if (!collect) {
    setFlagsFromString('--expose-gc');
    collect = runInNewContext('gc') as () => void;
  }
  collect();
  collect();
  const { heapUsed, external } = memoryUsage();
  return heapUsed + external;
}

/**
 * The monitor thread's source. It's plain JavaScript, because a worker doesn't inherit the
 * TypeScript loader.
 */
const MONITOR = `
  const { workerData: { beats, name, stallMs } } = require('node:worker_threads');
  const { writeSync } = require('node:fs');
  let seen = -1;
  let sinceMs = performance.now();
  setInterval(() => {
    const now = Atomics.load(beats, 0);
    if (now !== seen) {
      seen = now;
      sinceMs = performance.now();
    } else if (performance.now() - sinceMs > stallMs) {
      writeSync(2, 'HANGS in ' + name + ', seed ' + Atomics.load(beats, 1) + '\\n');
      process.kill(process.pid, 'SIGKILL');
    }
  }, Math.min(1_000, stallMs / 4));
`;

function startMonitor(name: string, stallMs: number): () => Promise<unknown> {
  const workerData = { beats, name, stallMs };
  const monitor = new Worker(MONITOR, { eval: true, workerData, execArgv: [] });
  monitor.unref();
  return () => monitor.terminate();
}
