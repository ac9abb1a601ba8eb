/**
 * Leaves other processes a chance to write. SQLite has no queue for its lock, so a process that commits back to back would
 * keep them from renewing their leases.
 */
import timers from 'node:timers/promises';
import { sleep } from '../../base/clock.ts';
import { realClock } from '../../base/node/system.ts';

/** This is read once, so that the fake timers of a test do not stop a transaction. */
export const nextTurn: () => Promise<void> = timers.setImmediate;
/** After it has written for `STREAK_MS_MAX` without such a gap, a process leaves the file alone for this long. */
export const GAP_MS = 25;
const STREAK_MS_MAX = 250;

/** The guards of a process would fill each other's gaps, so they share the pace of a file. */
const paces = new Map<string, Pace>();

export class Pace {
  #streakSinceMs = 0;
  #unlockedAtMs = -Infinity;

  static of(file: string): Pace {
    if (!paces.has(file)) paces.set(file, new Pace());
    return paces.get(file)!;
  }

  /** Resolves in a new turn of the event loop, where no promise of another task is ready to continue. */
  async waitForTurn(): Promise<void> {
    await nextTurn();
    while (this.#unlockedAtMs - this.#streakSinceMs > STREAK_MS_MAX && this.#gapLeftMs > 0) {
      await sleep(realClock, this.#gapLeftMs);
      await nextTurn();
    }
  }

  noteLock(): void {
    if (this.#gapLeftMs <= 0) this.#streakSinceMs = realClock.now();
  }

  noteUnlock(): void {
    this.#unlockedAtMs = realClock.now();
  }

  get #gapLeftMs(): number {
    return this.#unlockedAtMs + GAP_MS - realClock.now();
  }
}
