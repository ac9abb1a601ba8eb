/**
 * Locks of one duration that begin at nearly the same time share a session, a shift. A shift is never renewed, so its
 * locks expire even if the process lives on. Its TTL is the duration plus the time in which it takes locks, its slack.
 */
import { type SessionContext, SharedSession } from './shared-session.ts';

export const SLACK_MS_MIN = 25;
const SLACK_MS_MAX = 5_000;

export class Shift extends SharedSession {
  readonly #slackMs: number;
  /** The shift takes locks until this time. */
  readonly untilMs: number;

  constructor(context: SessionContext, durationMs: number) {
    // Long locks pile up in Redis, so more of them share a session: 0.1 s for ten seconds, 2 s for an hour.
    const slackMs = Math.min(
      Math.max(Math.ceil(Math.sqrt(durationMs)), SLACK_MS_MIN),
      SLACK_MS_MAX,
    );
    super(context, durationMs + slackMs);
    this.#slackMs = slackMs;
    this.untilMs = context.clock.now() + slackMs;
  }

  /** Redis keeps the session for at least the duration from this time. */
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

  /** Returns a shift that lasts for at least the duration from now. */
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
