/**
 * Tracks how much longer a call may wait, and turns that into a limit for each thing that the call waits for.
 *
 * In every limit, `undefined` means that there's no timeout, and 0 means to try once without waiting.
 */
import type { Clock } from '../base/clock.ts';
import { clampWait } from '../guard/contract.ts';
import { type Duration, parseDuration } from '../model/duration.ts';
import { OPENING_MS_MIN, WAIT_MS } from './transaction.ts';

/** Such a short timeout could expire before any response arrives, so we try once without waiting instead. */
const REST_MS_MIN = 25;
/** How long `tryWithLock` waits for an unresponsive database, or for a pool that isn't making progress. */
const TRY_WAIT_MS = 10_000;

export interface WaitSettings {
  /** The caller's own timeout. */
  readonly waitTimeout?: Duration | undefined;
  /** The timeout if the caller didn't set one. */
  readonly defaultWaitMs?: number | undefined;
  /** If a lock is busy, fail with `not-acquired` instead of waiting for it. */
  readonly isTry?: boolean | undefined;
}

/** The time in which a call may retry its transaction without giving up its locks. */
export interface RetryWindow {
  /** True if the call had no time left when the window started. */
  readonly isLastChance: boolean;
  /** It's negative once the window has passed. */
  leftMs(): number;
  /** The limit for the next attempt. */
  attemptMs(): number | undefined;
}

export class WaitBudget {
  /** True if the caller didn't set `waitTimeout`. */
  readonly isDefault: boolean;
  readonly isTry: boolean;
  readonly #clock: Clock;
  /** The time that didn't count. We subtract it from the clock, which extends every deadline at once. */
  #pausedMs = 0;
  #untilMs: number | undefined;

  /** Throws `invalid-argument` if `waitTimeout` is invalid. */
  constructor(clock: Clock, { waitTimeout, defaultWaitMs, isTry = false }: WaitSettings = {}) {
    this.#clock = clock;
    this.isDefault = waitTimeout === undefined;
    this.isTry = isTry;
    const fallbackMs = isTry ? TRY_WAIT_MS : defaultWaitMs;
    const ms = waitTimeout === undefined ? fallbackMs : parseDuration(waitTimeout, 'waitTimeout');
    if (ms !== undefined) this.restart(ms);
  }

  get leftMs(): number | undefined {
    if (this.#untilMs === undefined) return undefined;
    const leftMs = this.#untilMs - this.#now();
    return leftMs < REST_MS_MIN ? 0 : Math.ceil(leftMs);
  }

  /** The limit for a busy lock. */
  get forLockMs(): number | undefined {
    return this.isTry ? 0 : this.leftMs;
  }

  /** The limit for this process's earlier calls for the same lock. A default doesn't apply, because they may only be waiting for the pool. */
  get forTurnMs(): number | undefined {
    return this.isDefault && !this.isTry ? undefined : this.forLockMs;
  }

  /**
   * The limits for a connection. Without the caller's own timeout, only `stillMsMax` applies, which is how long the pool may
   * make no progress. Even with `waitTimeout: 0`, getting a connection takes time.
   */
  get forPool(): { readonly waitMs: number | undefined; readonly stillMsMax: number } {
    return {
      waitMs: this.isDefault ? undefined : this.leftMs || OPENING_MS_MIN,
      stillMsMax: this.isTry ? TRY_WAIT_MS : WAIT_MS,
    };
  }

  restart(ms: number): void {
    this.#untilMs = this.#now() + ms;
  }

  /** Time in a queue only counts against a timeout that the caller set, so that a burst doesn't make calls fail. */
  async waitInQueue(queue: Promise<void>): Promise<void> {
    const sinceMs = this.#clock.now();
    await queue;
    if (this.isDefault) this.#pausedMs += this.#clock.now() - sinceMs;
  }

  /** Call this once the call has its locks. The window is what's left of the timeout, or a minute if there isn't one. */
  startRetryWindow(): RetryWindow {
    const atStartMs = this.leftMs;
    const untilMs = this.#now() + clampWait(atStartMs ?? WAIT_MS);
    const leftMs = () => untilMs - this.#now();
    return { isLastChance: atStartMs === 0, leftMs, attemptMs: () => atStartMs && leftMs() };
  }

  #now(): number {
    return this.#clock.now() - this.#pausedMs;
  }
}
