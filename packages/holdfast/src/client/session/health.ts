/** Runs the user's health check, which decides whether this process should hold any locks. */
import { abortable } from '../../base/abort.ts';
import { inBackground, waitAtMost, waitUntil } from '../../base/clock.ts';
import { type Duration, parseDuration } from '../../model/duration.ts';
import { HoldfastError } from '../../model/errors.ts';
import type { SessionContext } from './context.ts';

/**
 * A check that runs before each renewal. While it's failing, the process doesn't renew or acquire
 * locks, so that another process can take over.
 */
export interface HealthCheck {
  /** The check fails if this returns false, rejects, or takes longer than a sixth of the TTL. */
  readonly healthy?: (() => boolean | Promise<boolean>) | undefined;
  /** The check fails if event loop lag makes timers fire more than this late. */
  readonly loopLag?: Duration | undefined;
}

type HealthContext = Pick<SessionContext, 'clock' | 'requests'>;

export class Health {
  isFailing = false;
  readonly #context: HealthContext;
  readonly #healthy: () => Promise<boolean>;
  readonly #lagMsMax: number;
  #recheck: Promise<void> | undefined;

  constructor(context: HealthContext, { healthy = () => true, loopLag }: HealthCheck) {
    this.#context = context;
    this.#healthy = async () => healthy();
    this.#lagMsMax = parseDuration(loopLag ?? Number.MAX_SAFE_INTEGER, 'loopLag');
  }

  /**
   * Runs the check, which fails if it takes a sixth of the TTL. `lagMs` is how late the timer for
   * this check fired.
   */
  async check(ttlMs: number, lagMs: number): Promise<boolean> {
    const ask = () =>
      waitAtMost(this.#context.clock, ttlMs / 6, this.#healthy()).catch(() => false);
    this.isFailing = lagMs > this.#lagMsMax || !(await ask());
    return !this.isFailing;
  }

  async waitUntilPassing(ttlMs: number, signal: AbortSignal): Promise<void> {
    while (this.isFailing) {
      this.#context.requests.lastFailure = new HoldfastError(
        'unavailable',
        "This process's health check is failing.",
      );
      // All waiting calls share one check.
      this.#recheck ??= this.#context.requests.inClientContext(() => this.#checkLater(ttlMs));
      await abortable(this.#recheck, signal);
    }
  }

  async #checkLater(ttlMs: number): Promise<void> {
    const clock = inBackground(this.#context.clock);
    const dueMs = clock.now() + ttlMs / 10;
    await waitUntil(clock, dueMs);
    await this.check(ttlMs, clock.now() - dueMs);
    this.#recheck = undefined;
  }
}
