/**
 * The system clock and random number generator. Deterministic code never imports this file, and
 * takes a `Clock` and a `Random` as arguments instead.
 *
 * `node:crypto` and `node:fs` are loaded lazily, because they'd account for a third of the time
 * that `import 'holdfast'` takes.
 */

import { uptime } from 'node:os';
import { performance } from 'node:perf_hooks';
import { clearTimeout, setImmediate, setInterval, setTimeout } from 'node:timers';
import { type Clock, inBackground, sleepAwareClock } from '../clock.ts';
import { fromUint32, type Random } from '../random.ts';

interface Timers {
  readonly setTimeout: (fire: () => void, delayMs: number) => NodeJS.Timeout;
  readonly clearTimeout: (timer: NodeJS.Timeout) => void;
  readonly performance: { now(): number };
  readonly Date: { now(): number };
}

function clockOn(source: Timers): Clock {
  let { performance } = source;
  let offsetMs = 0;
  const clock = sleepAwareClock({
    monotonicMs() {
      // Fake timers install a `performance` that starts at zero, so offset it to stay monotonic.
      if (source.performance !== performance) {
        offsetMs += Math.ceil(performance.now() - source.performance.now());
        ({ performance } = source);
      }
      return offsetMs + performance.now();
    },
    uptimeMs: () => uptime() * 1_000,
    wallMs: () => source.Date.now(),
    setTimer(delayMs, fire, background) {
      const { setTimeout, clearTimeout } = source;
      const timer = setTimeout(fire, delayMs);
      if (background) timer.unref();
      return () => clearTimeout(timer);
    },
  });
  return { ...clock, bootId };
}

/**
 * The system clock. It reads the globals on each use, so it respects fake timers in tests. @beta
 */
export const systemClock: Clock = clockOn(globalThis);

/** A clock that ignores fake timers. Use it for database timeouts, which run in real time. */
export const realClock: Clock = clockOn({ setTimeout, clearTimeout, performance, Date });

/** Keeps the real `setImmediate`, because a test's fake timers may replace it later. */
const realSetImmediate = setImmediate;

/** Resolves in a later turn of the event loop, once pending promise callbacks have run. */
export function yieldToEventLoop(): Promise<void> {
  return new Promise((resolve) => realSetImmediate(resolve));
}

let knownBootId: string | undefined;

/** Returns the boot ID, or an empty string if the system doesn't have one. */
export function bootId(): string {
  try {
    const { readFileSync } = process.getBuiltinModule('node:fs');
    knownBootId ??= readFileSync('/proc/sys/kernel/random/boot_id', 'utf8');
  } catch {
    return '';
  }
  return knownBootId;
}

/** Like `systemClock`, but its timers don't keep the process alive. */
export const backgroundClock: Clock = inBackground(systemClock);

const pending = setInterval(() => {}, 2 ** 30).unref();
let refs = 0;

/** Keeps the process alive until the matching `unrefProcess`, for waits with no timer or socket. */
export function refProcess(): void {
  if (refs++ === 0) pending.ref();
}

export function unrefProcess(): void {
  if (--refs === 0) pending.unref();
}

/** @beta */
export const systemRandom: Random = {
  ...fromUint32(() => crypto.getRandomValues(new Uint32Array(1))[0]!),
  bytes: (length) => crypto.getRandomValues(new Uint8Array(length)),
};

/** Returns an ID that never repeats, even in a seeded test. */
export function randomId(): string {
  return crypto.randomUUID();
}
