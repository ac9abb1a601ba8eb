/**
 * Tells the console which locks this client had to wait for, because the backend doesn't keep any
 * history. Uncontended locks aren't counted, and summaries are written on a separate session so
 * that they never delay a lock.
 */
import { abortAfter, inBackground, sleep } from '../../base/clock.ts';
import { HoldfastError } from '../../model/errors.ts';
import { reservedKey } from '../../model/names.ts';
import type { SessionContext } from '../session/context.ts';
import type { Sessions } from '../session/sessions.ts';

export const SUMMARY_EVERY_MS = 3_000;
/** A summary expires after this long, unless the client replaces it first. */
const LIFE_MS = 2 * SUMMARY_EVERY_MS;
const COUNTED_MAX = 1_000;
export const REPORTED_MAX = 10;
const WAITED_MS_MIN = 100;

/** The value stored in a summary record. */
export interface Summary {
  /**
   * The time since the client's previous summary, capped at `LIFE_MS`. A summary stays visible for
   * about this long, so each grant is counted once. For example, if ten clients each get a lock
   * every 10 seconds, six summaries are visible at a time, and each reports one grant in 6 seconds.
   */
  readonly durationMs: number;
  readonly waits: readonly Waits[];
}

/** How often and how long the client had to wait for one lock. */
export interface Waits {
  readonly name: string;
  count: number;
  totalMs: number;
}

export class SummaryReporter {
  readonly #context: SessionContext;
  readonly #sessions: Sessions;
  readonly #waits = new Map<string, Waits>();
  #key: string | undefined;
  #previousAtMs = Number.NEGATIVE_INFINITY;
  #isRejected = false;

  constructor(context: SessionContext, sessions: Sessions) {
    this.#context = context;
    this.#sessions = sessions;
  }

  /** `name` includes the namespace. */
  countWait(name: string, waitedMs: number): void {
    if (this.#isRejected || this.#context.isServerless) return;
    // Summaries are only informational, so it's fine to lose one.
    if (this.#waits.size === 0)
      this.#context.requests.inClientContext(() => this.#reportLater()).catch(() => {});
    const waits = this.#waits.get(name) ?? { name, count: 0, totalMs: 0 };
    if (this.#waits.size < COUNTED_MAX) this.#waits.set(name, waits);
    waits.count++;
    waits.totalMs += Math.round(waitedMs);
  }

  async #reportLater(): Promise<void> {
    const { closed } = this.#context;
    const clock = inBackground(this.#context.clock);
    await sleep(clock, SUMMARY_EVERY_MS, closed);
    const waits = [...this.#waits.values()]
      .filter(({ totalMs }) => totalMs >= WAITED_MS_MIN)
      .sort((a, b) => b.totalMs - a.totalMs);
    this.#waits.clear();
    const durationMs = Math.min(Math.round(clock.now() - this.#previousAtMs), LIFE_MS);
    this.#previousAtMs = clock.now();
    if (waits.length === 0) return;
    const limit = abortAfter(clock, SUMMARY_EVERY_MS, undefined, closed);
    const summary = { durationMs, waits: waits.slice(0, REPORTED_MAX) };
    await this.#write(summary, limit.signal).finally(limit.unlink);
  }

  async #write(summary: Summary, signal: AbortSignal): Promise<void> {
    try {
      const session = await this.#sessions.openUnrenewed(LIFE_MS, signal);
      this.#key ??= this.#context.namespace + reservedKey('summary', `by-${session.id}`);
      const changes = [{ key: this.#key, value: JSON.stringify(summary), isEphemeral: true }];
      await session.send({ type: 'write', expect: [], holds: [], changes }, signal);
    } catch (error) {
      this.#isRejected = HoldfastError.is(error, 'permission-denied', 'unsupported');
    }
  }
}
