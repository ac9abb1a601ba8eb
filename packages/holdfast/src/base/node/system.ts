/**
 * The clock and the random numbers of the machine. Folders that must be deterministic never import this file;
 * they get a `Clock` and a `Random` as arguments.
 *
 * `node:crypto` and `node:fs` are loaded at their first use: importing them takes a third of the time of
 * `import 'holdfast'`.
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
      // Fake timers bring their own `performance`, which begins at zero. This clock must not go back.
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

/** The clock of the machine. It reads the globals at each use, so the fake timers of a test drive it. @beta */
export const systemClock: Clock = clockOn(globalThis);

/** Fake timers do not drive this clock. It limits waits for a database, which answers in real time. */
export const realClock: Clock = clockOn({ setTimeout, clearTimeout, performance, Date });

/** A test's fake timers may replace the export later, so keep the real one. */
const realSetImmediate = setImmediate;

/** Resolves in a later turn of the event loop, once pending promise callbacks have run. */
export function yieldToEventLoop(): Promise<void> {
  return new Promise((resolve) => realSetImmediate(resolve));
}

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

/** @beta */
export const systemRandom: Random = {
  ...fromUint32(() => crypto.getRandomValues(new Uint32Array(1))[0]!),
  bytes: (length) => crypto.getRandomValues(new Uint8Array(length)),
};

/** For ids that must never repeat, not even in a test with a seed. */
export function randomId(): string {
  return crypto.randomUUID();
}
