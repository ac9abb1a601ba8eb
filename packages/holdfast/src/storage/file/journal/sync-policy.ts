/**
 * Decides which thread syncs the journal. If syncs are short, the main thread does it, which is faster than a
 * call to the thread pool. On a slower disk the pool does it, so that the event loop is not blocked. From time to
 * time the main thread tries one sync, because the speed of a disk changes.
 */
import type { Clock } from '../../../base/clock.ts';

/** The main thread syncs while the usual time is below this, which is about the cost of a call to the pool. */
const SHORT_MS = 1;
/** After a single sync that takes longer than this, the pool takes over. */
const LONG_MS = 8;
/** How many syncs the pool does before the main thread tries one again. */
const POOL_SYNCS_MIN = 32;
const POOL_SYNCS_MAX = 4_096;

/** The main thread, or the thread pool of Node.js. */
export type SyncThread = 'main' | 'pool';

export class SyncPolicy {
  readonly #clock: Clock;
  readonly #always: SyncThread | undefined;
  /** The usual duration of a sync. Drops immediately to a lower sample, and rises slowly. */
  #usualMs = 0;
  /** Syncs that the pool does before the main thread tries one again. */
  #poolSyncsLeft = 0;
  /** The next value of `#poolSyncsLeft`. It doubles as long as the main thread is too slow. */
  #nextPoolSyncs = POOL_SYNCS_MIN;
  #shortSyncs = 0;

  constructor(clock: Clock, always?: SyncThread) {
    this.#clock = clock;
    this.#always = always;
  }

  get thread(): SyncThread {
    return this.#always ?? (this.#poolSyncsLeft === 0 ? 'main' : 'pool');
  }

  /** Runs a sync on the main thread and measures it. */
  measure(sync: () => void): void {
    const startMs = this.#clock.now();
    sync();
    const ms = this.#clock.now() - startMs;
    // Most disks have bursts of slower syncs, and are fast again before the pool would be of use.
    this.#usualMs = ms < this.#usualMs ? ms : this.#usualMs + (ms - this.#usualMs) / 32;
    if (ms <= LONG_MS && this.#usualMs <= SHORT_MS) {
      if (++this.#shortSyncs >= POOL_SYNCS_MIN) this.#nextPoolSyncs = POOL_SYNCS_MIN;
      return;
    }
    this.#shortSyncs = 0;
    this.#poolSyncsLeft = this.#nextPoolSyncs;
    this.#nextPoolSyncs = Math.min(2 * this.#nextPoolSyncs, POOL_SYNCS_MAX);
  }

  /** Counts a sync that the pool has done. */
  countPoolSync(): void {
    if (this.#poolSyncsLeft > 0) this.#poolSyncsLeft--;
  }
}
