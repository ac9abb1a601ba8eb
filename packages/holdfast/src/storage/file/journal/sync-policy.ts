/**
 * Decides which thread syncs the journal. On a fast disk, syncing on the main thread is cheaper
 * than a trip to the thread pool. On a slow disk, we use the pool to avoid blocking the event loop.
 * Disk speeds vary, so we occasionally try the main thread again.
 */
import type { Clock } from '../../../base/clock.ts';

/** Sync on the main thread while syncs typically take less than this, about the pool's overhead. */
const SHORT_MS = 1;
/** A single sync that takes longer than this switches us to the pool. */
const LONG_MS = 8;
/** Bounds on how many syncs run in the pool before we try the main thread again. */
const POOL_SYNCS_MIN = 32;
const POOL_SYNCS_MAX = 4_096;

/** Either the main thread or Node's thread pool. */
export type SyncThread = 'main' | 'pool';

export class SyncPolicy {
  readonly #clock: Clock;
  readonly #always: SyncThread | undefined;
  /** The typical sync time. It drops immediately after a faster sync, but only increases slowly. */
  #usualMs = 0;
  /** How many more syncs to run in the pool before trying the main thread again. */
  #poolSyncsLeft = 0;
  /** The next value for `#poolSyncsLeft`. It doubles each time the main thread is too slow. */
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
    // React slowly, because most disks have short slow bursts that end before the pool would help.
    this.#usualMs = ms < this.#usualMs ? ms : this.#usualMs + (ms - this.#usualMs) / 32;
    if (ms <= LONG_MS && this.#usualMs <= SHORT_MS) {
      if (++this.#shortSyncs >= POOL_SYNCS_MIN) this.#nextPoolSyncs = POOL_SYNCS_MIN;
      return;
    }
    this.#shortSyncs = 0;
    this.#poolSyncsLeft = this.#nextPoolSyncs;
    this.#nextPoolSyncs = Math.min(2 * this.#nextPoolSyncs, POOL_SYNCS_MAX);
  }

  /** Records a sync that ran in the pool. */
  countPoolSync(): void {
    if (this.#poolSyncsLeft > 0) this.#poolSyncsLeft--;
  }
}
