/**
 * The clock and the random numbers of the machine. Folders that must be deterministic never import this file;
 * they get a `Clock` and a `Random` as arguments.
 */
import { getRandomValues } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { uptime } from 'node:os';
import { performance } from 'node:perf_hooks';
import { type Clock, inBackground, sleepAwareClock } from './clock.ts';
import { fromUint32, type Random } from './random.ts';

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
    knownBootId ??= readFileSync('/proc/sys/kernel/random/boot_id', 'utf8');
  } catch {
    return '';
  }
  return knownBootId;
}

/** The same clock, whose timers do not keep the process running. */
export const backgroundClock: Clock = inBackground(systemClock);

const pending = setInterval(() => {}, 2 ** 30).unref();
let refs = 0;

/** Keeps the process running until `unrefProcess` was called as often. For waits without a timer or socket. */
export function refProcess(): void {
  if (refs++ === 0) pending.ref();
}

export function unrefProcess(): void {
  if (--refs === 0) pending.unref();
}

export const systemRandom: Random = fromUint32(() => getRandomValues(new Uint32Array(1))[0]!);
