/** A token bucket rate limiter. */

/** A rate limit: `burst` events at once, `perSecond` in the long run. */
export interface Rate {
  readonly burst: number;
  readonly perSecond: number;
}

/** A token bucket for a `Rate`. The caller passes the time. */
export class TokenBucket {
  readonly #rate: Rate;
  #left: number;
  #filledAt = 0;

  constructor(rate: Rate) {
    this.#rate = rate;
    this.#left = rate.burst;
  }

  /** Takes one token. Returns false if there is none. */
  take(now: number): boolean {
    const elapsed = now - this.#filledAt;
    if (elapsed > 0) {
      this.#filledAt = now;
      this.#left = Math.min(
        this.#rate.burst,
        this.#left + (elapsed * this.#rate.perSecond) / 1_000,
      );
    }
    if (this.#left < 1) return false;
    this.#left -= 1;
    return true;
  }

  /** Adds tokens, up to the burst. A negative count removes tokens, and may leave a negative balance. */
  add(count: number): void {
    this.#left = Math.min(this.#rate.burst, this.#left + count);
  }
}
