/** The user's check of whether this process should hold anything. */
import { abortable } from '../../base/abort.ts';
import { inBackground, waitAtMost, waitUntil } from '../../base/clock.ts';
import { type Duration, parseDuration } from '../../model/duration.ts';
import { HoldfastError } from '../../model/errors.ts';
import type { SessionContext } from './context.ts';

/** Runs before each renewal. After a failed check, the process renews no session and takes no lock, so that another can take over. */
export interface HealthCheck {
  /** The session is not renewed if this returns false, rejects, or does not settle in time. */
  readonly healthy?: (() => boolean | Promise<boolean>) | undefined;
  /** The session is not renewed while timers fire later than this. */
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

  /** `lagMs`: how late the timer of this check has fired. A check that takes a sixth of the TTL has failed. */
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
        'the health check of this process fails',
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
