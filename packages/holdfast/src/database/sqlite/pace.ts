/**
 * Gives other processes a chance to write. SQLite doesn't queue waiters for its lock, so a process
 * that commits back to back would keep the others from renewing their leases.
 */
import timers from 'node:timers/promises';
import { sleep } from '../../base/clock.ts';
import { realClock } from '../../base/node/system.ts';

/** Captured at load time, so that a test's fake timers can't stall a transaction. */
export const nextTurn: () => Promise<void> = timers.setImmediate;
/** How long a process stays off the file after writing for `STREAK_MS_MAX` without a break. */
export const GAP_MS = 25;
const STREAK_MS_MAX = 250;

/**
 * All of a process's guards on one file share a `Pace`. Otherwise, they'd fill each other's gaps.
 */
const paces = new Map<string, Pace>();

export class Pace {
  #streakSinceMs = 0;
  #unlockedAtMs = -Infinity;

  static of(file: string): Pace {
    if (!paces.has(file)) paces.set(file, new Pace());
    return paces.get(file)!;
  }

  /**
   * Resolves in a fresh turn of the event loop, when no other task has a promise that's ready to
   * continue.
   */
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
