/**
 * A shift is a session shared by locks that have the same duration and start at nearly the same
 * time. Shifts are never renewed, so their locks expire even if the process keeps running. A
 * shift's TTL is the lock duration plus its slack, which is the window during which it accepts new
 * locks.
 */
import { type SessionContext, SharedSession } from './shared-session.ts';

export const SLACK_MS_MIN = 25;
const SLACK_MS_MAX = 5_000;

export class Shift extends SharedSession {
  readonly #slackMs: number;
  /** The shift accepts new locks until this time. */
  readonly untilMs: number;

  constructor(context: SessionContext, durationMs: number) {
    // Long-lived locks pile up in Redis, so they get more slack and share more: 0.1 seconds for a
    // 10-second lock, and 2 seconds for an hour.
    const slackMs = Math.min(
      Math.max(Math.ceil(Math.sqrt(durationMs)), SLACK_MS_MIN),
      SLACK_MS_MAX,
    );
    super(context, durationMs + slackMs);
    this.#slackMs = slackMs;
    this.untilMs = context.clock.now() + slackMs;
  }

  /** A lock that starts by this time gets its full duration before Redis expires the session. */
  get latestStartMs(): number {
    return this.sentMs + this.#slackMs;
  }
}

export class Shifts {
  readonly #context: SessionContext;
  readonly #byDuration = new Map<number, Shift>();

  constructor(context: SessionContext) {
    this.#context = context;
  }

  /** Returns a shift that will last at least `durationMs` from now. */
  get(durationMs: number): Shift {
    const { clock } = this.#context;
    const present = this.#byDuration.get(durationMs);
    if (present && !present.isRetired && clock.now() < present.untilMs) return present;
    const shift = new Shift(this.#context, durationMs);
    this.#byDuration.set(durationMs, shift);
    clock.wakeAt(shift.untilMs, () => {
      if (this.#byDuration.get(durationMs) === shift) this.#byDuration.delete(durationMs);
      void shift.retire();
    });
    return shift;
  }

  /** Ends the shifts that have no locks. */
  async close(): Promise<void> {
    await Promise.all([...this.#byDuration.values()].map((shift) => shift.retire()));
  }
}
