/**
 * A watchdog thread that kills the process when a lock's deadline passes. It works even while the
 * main thread's event loop is blocked, when the session's timers and signals can't fire.
 *
 * Each client has one watchdog thread. The main thread writes the earliest session deadline to
 * shared memory, where the watchdog reads it. There's a margin between that deadline and the
 * session's expiration on the backend. The watchdog waits out most of it, so that a main thread
 * that's merely busy can give up its session normally.
 */
import { Worker } from 'node:worker_threads';
import { readClocks } from '../../base/clock.ts';
import { HoldfastError } from '../../model/errors.ts';

/**
 * The fraction of the margin that the main thread gets to give up the session itself. The rest
 * covers clock drift and killing the process.
 */
const GRACE_SHARE = 0.8;
const GRACE_MS_MIN = 10;

/**
 * The thread's code is a string of plain JavaScript, so that it runs from both the TypeScript
 * sources and a build.
 */
const WATCHER = `
const { parentPort, workerData } = require('node:worker_threads');
const { uptime } = require('node:os');
const { writeSync } = require('node:fs');
const readClocks = ${readClocks};
const clocks = {
  monotonicMs: () => Number(process.hrtime.bigint()) / 1e6,
  uptimeMs: () => uptime() * 1e3,
  wallMs: () => Date.now(),
};
const view = new BigInt64Array(workerData.memory);
const turns = new Int32Array(workerData.turns);
parentPort.postMessage('ready');
// Clock readings start over with each new deadline.
let readTurn, reading;
for (;;) {
  const turn = Atomics.load(turns, 0);
  if (turn < 0) break;
  const deadline = Atomics.load(view, 0);
  if (deadline === 0n) { Atomics.wait(turns, 0, turn); continue; }
  reading = readClocks(clocks, readTurn === turn ? reading : undefined);
  readTurn = turn;
  const left = Number(deadline) / 1e6 - reading.monotonicMs - reading.sleptMs;
  if (left > 0) { Atomics.wait(turns, 0, turn, Math.min(left, 1000)); continue; }
  if (Atomics.load(turns, 0) !== turn) continue;
  // Write to the file descriptor, because process.stderr needs the blocked main thread.
  try { writeSync(2, workerData.reason.replace('PID', process.pid) + '\\n'); } catch {}
  process.kill(process.pid, 'SIGKILL');
}
`;

const REASON =
  'holdfast: The watchdog is killing process PID. Its event loop was blocked past the deadline of a lock, lease, or leadership that it holds, so another process may take over now.';

/** One session's handle on the watchdog. */
export interface DeadlineGuard {
  /** Kills the process after this much time, unless `extend` or `disarm` is called first. */
  extend(remainingMs: number): void;
  disarm(): void;
}

export interface Watchdog {
  /** Watches a session whose deadline is `marginMs` before it expires on the backend. */
  watch(marginMs: number): DeadlineGuard;
  close(): Promise<void>;
}

export async function startWatchdog(): Promise<Watchdog> {
  const memory = new SharedArrayBuffer(8);
  const turns = new SharedArrayBuffer(4);
  const view = new BigInt64Array(memory);
  const turn = new Int32Array(turns);
  const worker = new Worker(WATCHER, {
    eval: true,
    // Inheriting the main thread's module loaders would make this thread depend on the main event
    // loop.
    execArgv: [],
    workerData: { memory, turns, reason: REASON },
  });
  await new Promise<void>((resolve, reject) => {
    worker.once('message', () => resolve());
    worker.once('error', (cause) =>
      reject(new HoldfastError('internal', 'The watchdog thread failed to start.', { cause })),
    );
  });
  // If the thread dies, the session still has its own deadline timer.
  worker.on('error', () => {});
  worker.unref();
  const deadlinesNs = new Map<DeadlineGuard, bigint>();
  let isClosed = false;
  const publish = (): void => {
    if (isClosed) return;
    let earliestNs = 0n;
    for (const ns of deadlinesNs.values())
      if (earliestNs === 0n || ns < earliestNs) earliestNs = ns;
    Atomics.store(view, 0, earliestNs);
    Atomics.add(turn, 0, 1);
    Atomics.notify(turn, 0);
  };
  return {
    watch(marginMs) {
      const graceMs = Math.max(GRACE_MS_MIN, marginMs * GRACE_SHARE);
      const guard: DeadlineGuard = {
        extend(remainingMs) {
          const leftNs = BigInt(Math.ceil((remainingMs + graceMs) * 1e6));
          deadlinesNs.set(guard, process.hrtime.bigint() + leftNs);
          publish();
        },
        disarm() {
          if (deadlinesNs.delete(guard)) publish();
        },
      };
      return guard;
    },
    close: async () => {
      isClosed = true;
      Atomics.store(turn, 0, -1);
      Atomics.notify(turn, 0);
      await worker.terminate();
    },
  };
}
