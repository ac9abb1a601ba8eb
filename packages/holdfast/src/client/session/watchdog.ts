/**
 * A watchdog thread that ends the process at the deadline of the holder. It also works while the event loop
 * of the main thread is blocked, when no timer and no signal of the session can fire.
 *
 * A client has one such thread. The main thread writes the earliest deadline of its sessions into shared memory, and the
 * watchdog reads it. The watchdog waits for most of the margin between that deadline and the expiry at the backend, so that
 * a main thread that is only busy can end its session normally.
 */
import { Worker } from 'node:worker_threads';
import { readClocks } from '../../base/clock.ts';
import { HoldfastError } from '../../model/errors.ts';

/** The part of the margin in which the main thread can end the session itself. The rest is for the drift and the kill. */
const GRACE_SHARE = 0.8;
const GRACE_MS_MIN = 10;

/** Plain JavaScript as text, so that it runs both from the TypeScript sources and from a build. */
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
// The readings begin anew with each deadline.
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
  // Streams need the main thread, which is blocked.
  try { writeSync(2, workerData.reason.replace('PID', process.pid) + '\\n'); } catch {}
  process.kill(process.pid, 'SIGKILL');
}
`;

const REASON =
  'holdfast: the watchdog ends process PID. Its event loop was blocked until the deadline of a lock, lease or leadership that it holds, and another process may take over now.';

/** The interface of a watchdog for a session. */
export interface DeadlineGuard {
  /** Ends the process after this time, unless `extend` or `disarm` is called before. */
  extend(remainingMs: number): void;
  disarm(): void;
}

export interface Watchdog {
  /** For a session whose deadline is `marginMs` before its expiry at the backend. */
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
    // Module loaders of the main thread would make this thread depend on its event loop.
    execArgv: [],
    workerData: { memory, turns, reason: REASON },
  });
  await new Promise<void>((resolve, reject) => {
    worker.once('message', () => resolve());
    worker.once('error', (cause) =>
      reject(new HoldfastError('internal', 'the watchdog thread did not start', { cause })),
    );
  });
  // If the thread ends, the deadline timer of the session remains.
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
