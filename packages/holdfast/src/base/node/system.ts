/**
 * The clock and the random numbers of the machine. Folders that must be deterministic never import this file;
 * they get a `Clock` and a `Random` as arguments.
 *
 * `node:crypto` and `node:fs` are loaded at their first use: importing them takes a third of the time of
 * `import 'holdfast'`.
 */
import { uptime } from 'node:os';
import { type Clock, inBackground, sleepAwareClock } from '../clock.ts';
import { fromUint32, type Random } from '../random.ts';

// The global is a getter, which costs as much as reading the clock.
const { performance } = globalThis;

const machineClock = sleepAwareClock({
  monotonicMs: () => performance.now(),
  uptimeMs: () => uptime() * 1_000,
  wallMs: () => Date.now(),
  setTimer: (delayMs, fire, background) => {
    const timer = setTimeout(fire, delayMs);
    if (background) timer.unref();
    return () => clearTimeout(timer);
  },
});

export const systemClock: Clock = { ...machineClock, bootId };

let knownBootId: string | undefined;

/** Empty if the system has no boot id. */
export function bootId(): string {
  try {
    const { readFileSync } = process.getBuiltinModule('node:fs');
    knownBootId ??= readFileSync('/proc/sys/kernel/random/boot_id', 'utf8');
  } catch {
    return '';
  }
  return knownBootId;
}

/** Like `systemClock`, but its timers do not keep the process running. */
export const backgroundClock: Clock = inBackground(systemClock);

const pending = setInterval(() => {}, 2 ** 30).unref();
let refs = 0;

/** Keeps the process running until the matching call of `unrefProcess`. For waits without a timer or socket. */
export function refProcess(): void {
  if (refs++ === 0) pending.ref();
}

export function unrefProcess(): void {
  if (--refs === 0) pending.unref();
}

export const systemRandom: Random = fromUint32(
  () => crypto.getRandomValues(new Uint32Array(1))[0]!,
);
