/**
 * The clock that code gets as an argument, and a manual one for tests. The machine's clock is in `node/system.ts`.
 *
 * All deadlines use `now`, which never goes back and includes the time that the machine was suspended. `wall`
 * is for display.
 */
import { type LinkedAbort, linkAbort, onAbort } from './abort.ts';

export interface Clock {
  /** Milliseconds since an arbitrary start. Never goes back; includes machine sleep. */
  now(): number;
  /** Milliseconds since 1970 on the wall clock. It may jump, so nothing depends on it alone. */
  wall(): number;
  /** Milliseconds since the machine started, including sleep. Comparable between processes of one machine. */
  uptime(): number;
  /** Differs after each start of the machine. Empty if the system does not tell. */
  bootId?(): string;
  /**
   * Calls `wake` once, when `now() >= atMs`. Returns a function that cancels the call. With `background` the
   * timer does not keep the process alive.
   */
  wakeAt(atMs: number, wake: () => void, background?: boolean): () => void;
}

/** Wraps a clock so that its timers do not keep the process running. */
export function inBackground(clock: Clock): Clock {
  return {
    now: () => clock.now(),
    wall: () => clock.wall(),
    uptime: () => clock.uptime(),
    bootId: () => clock.bootId?.() ?? '',
    wakeAt: (atMs, wake) => clock.wakeAt(atMs, wake, true),
  };
}

/** Resolves when the clock reaches `atMs`; rejects with the signal's reason when aborted first. */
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

/** Resolves after `ms` of the clock's time. */
export function sleep(clock: Clock, ms: number, signal?: AbortSignal): Promise<void> {
  return waitUntil(clock, clock.now() + ms, signal);
}

/** Like `linkAbort`, and also aborts after `ms`, with the reason `late`. */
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

/** A timer that fires this much too late shows that the event loop was blocked, or that the process was paused. */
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

/** Settles like `promise`, or resolves to `undefined` after `ms`. The work continues. */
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
 * A clock for tests that moves only when it is advanced. Alarms fire in order of time, then of registration.
 * While an alarm fires, `now()` is the time it was set for, as with a real timer that is never late.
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

  /** The time of the next alarm, or `undefined` if none is set. @internal */
  nextAlarmAt(): number | undefined {
    return this.#next()?.atMs;
  }

  /** The number of alarms that are set. Tests check with it that no timer is left behind. @internal */
  get pending(): number {
    return this.#alarms.size;
  }

  /** Moves time forward by `ms` and fires the alarms that are due. Callbacks run synchronously. */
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
   * Moves time forward without firing alarms, as if the process had been stopped and continued: all its timers are
   * late. They fire at the next `advance`.
   * @internal
   */
  skip(ms: number): void {
    this.#nowMs += ms;
  }

  /** Sets the wall clock, as an operator or NTP would. No deadline may change. @internal */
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

/** The readings from which `sleepAwareClock` is made. `node/system.ts` supplies those of the machine. */
export interface TimeSources extends Clocks {
  setTimer(delayMs: number, fire: () => void, background: boolean): () => void;
}

/** How often the uptime is read. It costs a system call or a file access. */
const UPTIME_EVERY_MS = 1_000;
/** If the wall clock moves against the monotonic clock by more than this, the machine may have slept. */
const WALL_NOISE_MS = 20;
/** Longer waits are split into several timers, so that a sleep of the machine is noticed in between. */
const TIMER_MS_MAX = 60_000;

interface Reading {
  readonly monotonicMs: number;
  readonly uptimeMs: number;
  readonly wallMs: number;
  /** The time that the machine has slept since the first reading. */
  readonly sleptMs: number;
}

/**
 * Reads all clocks, and adds the time that the machine has slept since the reading `before`. On Linux the
 * monotonic clock stops during a suspension and the uptime does not. An uptime that runs ahead counts as sleep
 * only if the wall clock moved, too: a container may read the uptime of its host at one time and its own at
 * another, which must not end a lease. How far the wall clock moved does not matter, because it is often
 * corrected after a sleep.
 *
 * The watchdog's thread runs the source text of this function. So it must not refer to anything outside itself. It must
 * not contain another function either, because a bundler could wrap that in a helper.
 */
export function readClocks(clocks: Clocks, before?: Reading): Reading {
  for (;;) {
    const wallMs = clocks.wallMs();
    const monotonicMs = clocks.monotonicMs();
    const uptimeMs = clocks.uptimeMs();
    // The process was stopped or the machine slept between two of the readings.
    if (Math.abs(clocks.wallMs() - wallMs) > 10) continue;
    if (!before) return { monotonicMs, uptimeMs, wallMs, sleptMs: 0 };
    const ranMs = monotonicMs - before.monotonicMs;
    const aheadMs = uptimeMs - before.uptimeMs - ranMs;
    const hasWallMoved = Math.abs(wallMs - before.wallMs - ranMs) > 20;
    // Smaller differences come from the resolution of the uptime.
    const hasSlept = hasWallMoved && aheadMs > 50;
    return { monotonicMs, uptimeMs, wallMs, sleptMs: before.sleptMs + (hasSlept ? aheadMs : 0) };
  }
}

/** A clock that includes the time the machine sleeps. */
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
