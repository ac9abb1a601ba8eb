/**
 * The clock of one simulated process. It runs at its own speed relative to the world's clock. While
 * the process is paused, timers and network deliveries are held back. They run in order when it
 * resumes.
 */
import type { Clock, ManualClock } from '../../../packages/holdfast/src/base/clock.ts';

interface Callback {
  readonly run: () => void;
  cancelled: boolean;
}

/** Added to timers, so that rounding never fires one before its time. */
const EPSILON_MS = 0.001;

export class ProcessClock implements Clock {
  readonly #world: ManualClock;
  readonly #rate: number;
  readonly #startMs: number;
  readonly #stopsInPause: boolean;
  #paused = false;
  #pausedAtMs = 0;
  #stoppedMs = 0;
  #heldBack: Callback[] = [];

  /**
   * `rate` is how many milliseconds pass on this clock for each one on the world's clock. If
   * `stopsInPause` is set, the clock doesn't count pauses, like CLOCK_MONOTONIC while a machine is
   * suspended, so a holder trusts its lease for too long.
   */
  constructor(world: ManualClock, rate: number, stopsInPause = false) {
    this.#world = world;
    this.#rate = rate;
    this.#stopsInPause = stopsInPause;
    this.#startMs = world.now();
  }

  get paused(): boolean {
    return this.#paused;
  }

  now(): number {
    return (this.#world.now() - this.#startMs - this.#stoppedMs) * this.#rate;
  }

  /** Converts a duration of this clock to the world's clock. */
  toWorldMs(ms: number): number {
    return ms / this.#rate;
  }

  wall(): number {
    return this.#world.wall();
  }

  uptime(): number {
    return this.#world.uptime();
  }

  wakeAt(atMs: number, wake: () => void): () => void {
    const callback: Callback = { run: wake, cancelled: false };
    const worldMs = this.#startMs + this.#stoppedMs + atMs / this.#rate + EPSILON_MS;
    const cancel = this.#world.wakeAt(worldMs, () => this.#run(callback));
    return () => {
      callback.cancelled = true;
      cancel();
    };
  }

  /** Runs a network delivery now, or when the paused process resumes. */
  deliver(run: () => void): void {
    this.#run({ run, cancelled: false });
  }

  pause(): void {
    this.#paused = true;
    this.#pausedAtMs = this.#world.now();
  }

  resume(): void {
    this.#paused = false;
    if (this.#stopsInPause) this.#stoppedMs += this.#world.now() - this.#pausedAtMs;
    for (const callback of this.#heldBack.splice(0)) if (!callback.cancelled) callback.run();
  }

  #run(callback: Callback): void {
    if (this.#paused) this.#heldBack.push(callback);
    else if (!callback.cancelled) callback.run();
  }
}
