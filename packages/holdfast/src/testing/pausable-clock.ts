/**
 * The clock of one process in a test. It can be paused while other clocks continue, and it can run
 * too fast or too slow.
 *
 * A paused clock simulates a stopped process, a long garbage collection, or swapping. No timer
 * fires, and `now` returns the time of the pause. When the clock resumes, its time jumps to the
 * present, and all late timers fire.
 */
import type { Clock } from '../base/clock.ts';

interface Timer {
  readonly atMs: number;
  readonly order: number;
  readonly wake: () => void;
  /** Whether the timer became due during a pause. */
  late: boolean;
  cancel: () => void;
}

export interface PausableClockOptions {
  /** How far the rate may deviate from 1. @default 0.05 */
  readonly driftMax?: number | undefined;
  /** This clock's speed relative to the base clock. @default 1 */
  readonly rate?: number | undefined;
}

/** Tolerance for floating-point rounding, so that a rate of 1.1 is within a drift of 0.1. */
const ROUNDING = 1e-9;

export class PausableClock implements Clock {
  readonly #base: Clock;
  readonly #driftMax: number;
  readonly #timers = new Set<Timer>();
  #order = 0;
  /** What both clocks read when the rate last changed. */
  #anchor: { readonly baseMs: number; readonly ownMs: number };
  #rate = 1;
  /** The latest returned time. Rounding must never make the clock go backwards. */
  #latestMs = Number.NEGATIVE_INFINITY;
  #pausedAtMs: number | undefined;
  #running: PromiseWithResolvers<void> | undefined;

  constructor(base: Clock);
  /** @internal */
  constructor(base: Clock, options: PausableClockOptions);
  constructor(base: Clock, options: PausableClockOptions = {}) {
    this.#base = base;
    this.#driftMax = options.driftMax ?? 0.05;
    this.#anchor = { baseMs: base.now(), ownMs: base.now() };
    if (options.rate !== undefined) this.setRate(options.rate);
  }

  /** Whether the clock is paused. */
  get paused(): boolean {
    return this.#pausedAtMs !== undefined;
  }

  /** The number of pending timers. Tests use it to check that none was leaked. @internal */
  get pending(): number {
    return this.#timers.size;
  }

  now(): number {
    if (this.#pausedAtMs !== undefined) return this.#pausedAtMs;
    const { baseMs, ownMs } = this.#anchor;
    this.#latestMs = Math.max(this.#latestMs, ownMs + (this.#base.now() - baseMs) * this.#rate);
    return this.#latestMs;
  }

  wall(): number {
    return this.#base.wall();
  }

  uptime(): number {
    return this.#base.uptime();
  }

  wakeAt(atMs: number, wake: () => void): () => void {
    const timer: Timer = { atMs, order: this.#order++, wake, late: false, cancel: () => {} };
    this.#timers.add(timer);
    this.#arm(timer);
    return () => {
      this.#timers.delete(timer);
      timer.cancel();
    };
  }

  /** Simulates a frozen process by stopping the clock and its timers. It's safe to call twice. */
  pause(): void {
    this.#pausedAtMs ??= this.now();
    this.#running ??= Promise.withResolvers();
  }

  /** Resumes the clock. Its time jumps to the present, and late timers fire in order. */
  resume(): void {
    if (this.#pausedAtMs === undefined) return;
    this.#pausedAtMs = undefined;
    const running = this.#running;
    this.#running = undefined;
    const late = [...this.#timers].filter((timer) => timer.late);
    late.sort((a, b) => a.atMs - b.atMs || a.order - b.order);
    for (const timer of late) if (this.#timers.has(timer)) this.#fire(timer);
    running?.resolve();
  }

  /** Resolves when the clock is not paused. @internal */
  whenRunning(): Promise<void> {
    return this.#running?.promise ?? Promise.resolve();
  }

  /** Changes the speed of the clock. Throws if the rate exceeds `driftMax`. @internal */
  setRate(rate: number): void {
    if (!(Math.abs(rate - 1) <= this.#driftMax + ROUNDING)) {
      throw new RangeError(`Clock rate ${rate} exceeds the declared drift of ${this.#driftMax}.`);
    }
    const { baseMs, ownMs } = this.#anchor;
    const now = this.#base.now();
    this.#anchor = { baseMs: now, ownMs: ownMs + (now - baseMs) * this.#rate };
    this.#rate = rate;
    for (const timer of this.#timers) {
      timer.cancel();
      this.#arm(timer);
    }
  }

  #arm(timer: Timer): void {
    if (timer.late) return;
    const { baseMs, ownMs } = this.#anchor;
    const atBaseMs = baseMs + (timer.atMs - ownMs) / this.#rate;
    timer.cancel = this.#base.wakeAt(atBaseMs, () => {
      if (this.paused) timer.late = true;
      else this.#fire(timer);
    });
  }

  #fire(timer: Timer): void {
    this.#timers.delete(timer);
    this.#latestMs = Math.max(this.#latestMs, timer.atMs);
    timer.wake();
  }
}
