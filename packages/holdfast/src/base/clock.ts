/**
 * The injectable `Clock` interface, and a manual clock for tests. The system clock is in
 * `node/system.ts`.
 *
 * All deadlines use `now`, which is monotonic and includes time that the machine spent suspended.
 * `wall` is for display.
 */
import { type LinkedAbort, linkAbort, onAbort } from './abort.ts';

export interface Clock {
  /** Returns monotonic milliseconds since an arbitrary point, including system sleep. */
  now(): number;
  /** Returns the Unix time in milliseconds. It can jump, so never rely on it alone. */
  wall(): number;
  /** Returns milliseconds since boot, including sleep. Comparable across processes on a machine. */
  uptime(): number;
  /** Returns an ID that changes on every reboot, or an empty string if the system has none. */
  bootId?(): string;
  /**
   * Calls `wake` once when `now() >= atMs`, and returns a function that cancels the timer. If
   * `background` is true, the timer doesn't keep the process alive.
   */
  wakeAt(atMs: number, wake: () => void, background?: boolean): () => void;
}

/** Wraps a clock so that its timers don't keep the process alive. */
export function inBackground(clock: Clock): Clock {
  return {
    now: () => clock.now(),
    wall: () => clock.wall(),
    uptime: () => clock.uptime(),
    bootId: () => clock.bootId?.() ?? '',
    wakeAt: (atMs, wake) => clock.wakeAt(atMs, wake, true),
  };
}

/**
 * Resolves when the clock reaches `atMs`, or rejects with the signal's reason if it aborts first.
 */
export function waitUntil(clock: Clock, atMs: number, signal?: AbortSignal): Promise<void> {
  return new Promise((resolve, reject) => {
    if (signal?.aborted) {
      reject(signal.reason);
      return;
    }
    const cancel = clock.wakeAt(atMs, () => {
      forget?.();
      resolve();
    });
    const forget =
      signal &&
      onAbort(signal, () => {
        cancel();
        reject(signal.reason);
      });
  });
}

/** Resolves after `ms` milliseconds on the given clock. */
export function sleep(clock: Clock, ms: number, signal?: AbortSignal): Promise<void> {
  return waitUntil(clock, clock.now() + ms, signal);
}

/** Like `linkAbort`, but also aborts after `ms`, using `late` as the reason. */
export function abortAfter(
  clock: Clock,
  ms: number,
  late: unknown,
  ...parents: readonly (AbortSignal | undefined)[]
): LinkedAbort {
  const { controller, signal, unlink } = linkAbort(...parents);
  const cancel = clock.wakeAt(clock.now() + ms, () => controller.abort(late));
  return {
    controller,
    signal,
    unlink: () => {
      cancel();
      unlink();
    },
  };
}

/** If a timer fires this late, the event loop was blocked or the process was paused. */
const LATE_MS = 250;

/**
 * Sets a timeout for a response. Timers run before I/O, so after a blocked event loop the response may have arrived without
 * being read yet. A late timer therefore waits a moment longer, up to `extensions` times. Returns a function that cancels it.
 */
export function setResponseTimeout(
  clock: Clock,
  { atMs, extensions = 10 }: { readonly atMs: number; readonly extensions?: number },
  expire: () => void,
): () => void {
  let cancel = clock.wakeAt(atMs, () => {
    if (extensions === 0 || clock.now() - atMs < LATE_MS) return expire();
    const later = { atMs: clock.now() + LATE_MS, extensions: extensions - 1 };
    cancel = setResponseTimeout(clock, later, expire);
  });
  return () => cancel();
}

/** Settles like `promise`, or resolves to `undefined` after `ms` without canceling anything. */
export function waitAtMost<T>(
  clock: Clock,
  ms: number,
  promise: T,
): Promise<Awaited<T> | undefined> {
  return new Promise((resolve, reject) => {
    const cancel = clock.wakeAt(clock.now() + ms, () => resolve(undefined));
    const settle =
      <V>(finish: (value: V) => void) =>
      (value: V): void => {
        cancel();
        finish(value);
      };
    Promise.resolve(promise).then(settle(resolve), settle(reject));
  });
}

interface Alarm {
  readonly atMs: number;
  readonly order: number;
  readonly wake: () => void;
}

/**
 * A test clock that only moves when you advance it. Timers fire in time order, with ties broken by
 * the order they were set in. Inside a timer's callback, `now()` returns the time it was scheduled
 * for, as if the timer were perfectly punctual.
 */
export class ManualClock implements Clock {
  #nowMs: number;
  #wallOffsetMs: number;
  #order = 0;
  readonly #alarms = new Set<Alarm>();

  constructor(options: { readonly nowMs?: number; readonly wallMs?: number } = {}) {
    this.#nowMs = options.nowMs ?? 0;
    this.#wallOffsetMs = (options.wallMs ?? 1_750_000_000_000) - this.#nowMs;
  }

  now(): number {
    return this.#nowMs;
  }

  wall(): number {
    return this.#nowMs + this.#wallOffsetMs;
  }

  uptime(): number {
    return this.#nowMs;
  }

  bootId(): string {
    return 'manual';
  }

  wakeAt(atMs: number, wake: () => void): () => void {
    const alarm: Alarm = { atMs, order: this.#order++, wake };
    this.#alarms.add(alarm);
    return () => this.#alarms.delete(alarm);
  }

  /** Returns when the next timer is due, or `undefined` if there isn't one. @internal */
  nextAlarmAt(): number | undefined {
    return this.#next()?.atMs;
  }

  /** The number of pending timers, which tests use to check for leaks. @internal */
  get pending(): number {
    return this.#alarms.size;
  }

  /** Moves time forward by `ms`, and synchronously fires any timers that come due. */
  advance(ms: number): void {
    this.advanceTo(this.#nowMs + ms);
  }

  /** @internal */
  advanceTo(targetMs: number): void {
    for (let alarm = this.#next(); alarm && alarm.atMs <= targetMs; alarm = this.#next()) {
      this.#alarms.delete(alarm);
      this.#nowMs = Math.max(this.#nowMs, alarm.atMs);
      alarm.wake();
    }
    this.#nowMs = Math.max(this.#nowMs, targetMs);
  }

  /**
   * Moves time forward without firing timers, as if the process had been paused and resumed. The
   * overdue timers fire on the next `advance`.
   * @internal
   */
  skip(ms: number): void {
    this.#nowMs += ms;
  }

  /** Sets the wall clock, as an operator or NTP would. This must not affect deadlines. @internal */
  setWall(wallMs: number): void {
    this.#wallOffsetMs = wallMs - this.#nowMs;
  }

  #next(): Alarm | undefined {
    let next: Alarm | undefined;
    for (const alarm of this.#alarms) {
      if (
        !next ||
        alarm.atMs < next.atMs ||
        (alarm.atMs === next.atMs && alarm.order < next.order)
      ) {
        next = alarm;
      }
    }
    return next;
  }
}

interface Clocks {
  /** A fast monotonic clock that may stop while the machine sleeps. */
  monotonicMs(): number;
  /** Time since boot, including sleep. It may be slow to read and coarse (about 10 ms). */
  uptimeMs(): number;
  wallMs(): number;
}

/** The inputs to `sleepAwareClock`. `node/system.ts` supplies the real ones. */
export interface TimeSources extends Clocks {
  setTimer(delayMs: number, fire: () => void, background: boolean): () => void;
}

/** How often to read the uptime, which costs a system call or a file read. */
const UPTIME_EVERY_MS = 1_000;
/** If the wall and monotonic clocks diverge by more than this, the machine may have slept. */
const WALL_NOISE_MS = 20;
/** Longer waits are split into several timers, so that we notice system sleep along the way. */
const TIMER_MS_MAX = 60_000;

interface Reading {
  readonly monotonicMs: number;
  readonly uptimeMs: number;
  readonly wallMs: number;
  /** How long the machine has slept since the first reading. */
  readonly sleptMs: number;
}

/**
 * Reads all the clocks, and adds any time that the machine slept since the `before` reading.
 *
 * On Linux, the monotonic clock stops during sleep but the uptime keeps counting. We only treat a
 * jump in uptime as sleep if the wall clock jumped too, because a container may switch between
 * reporting its host's uptime and its own, and that must not expire a lease. The size of the wall
 * clock's jump doesn't matter, since the wall clock is often corrected after waking.
 *
 * The watchdog thread evaluates this function's source code, so it must not reference anything
 * outside itself. It also can't contain nested functions, which a bundler might wrap in a helper.
 */
export function readClocks(clocks: Clocks, before?: Reading): Reading {
  for (;;) {
    const wallMs = clocks.wallMs();
    const monotonicMs = clocks.monotonicMs();
    const uptimeMs = clocks.uptimeMs();
    // Retry if the process was paused or the machine slept partway through these readings.
    if (Math.abs(clocks.wallMs() - wallMs) > 10) continue;
    if (!before) return { monotonicMs, uptimeMs, wallMs, sleptMs: 0 };
    const ranMs = monotonicMs - before.monotonicMs;
    const aheadMs = uptimeMs - before.uptimeMs - ranMs;
    const hasWallMoved = Math.abs(wallMs - before.wallMs - ranMs) > 20;
    // Ignore small differences, which come from the uptime's coarse resolution.
    const hasSlept = hasWallMoved && aheadMs > 50;
    return { monotonicMs, uptimeMs, wallMs, sleptMs: before.sleptMs + (hasSlept ? aheadMs : 0) };
  }
}

/** Creates a clock that keeps counting during system sleep. */
export function sleepAwareClock(sources: TimeSources): Clock {
  const first = readClocks(sources);
  let last = first;

  const now = (): number => {
    let monotonicMs = sources.monotonicMs();
    const ranMs = monotonicMs - last.monotonicMs;
    const hasWallMoved = Math.abs(sources.wallMs() - last.wallMs - ranMs) > WALL_NOISE_MS;
    if (hasWallMoved || ranMs > UPTIME_EVERY_MS) {
      last = readClocks(sources, last);
      monotonicMs = last.monotonicMs;
    }
    return monotonicMs - first.monotonicMs + last.sleptMs;
  };

  const wakeAt = (atMs: number, wake: () => void, background = false): (() => void) => {
    let cancel = (): void => {};
    const arm = (): void => {
      const delay = Math.min(Math.max(0, Math.ceil(atMs - now())), TIMER_MS_MAX);
      cancel = sources.setTimer(delay, () => (now() >= atMs ? wake() : arm()), background);
    };
    arm();
    return () => cancel();
  };

  return { now, wall: () => sources.wallMs(), uptime: () => sources.uptimeMs(), wakeAt };
}
