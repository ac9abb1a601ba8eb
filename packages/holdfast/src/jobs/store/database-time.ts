/**
 * This process's estimate of the database's clock. Statements use absolute times, so that a delayed
 * statement can't extend a lease or a deadline.
 */
import type { Clock } from '../../base/clock.ts';

const SAMPLE_EVERY_MS = 1_000;

export class DatabaseTime {
  readonly #clock: Clock;
  #offsetMs: number;
  #sampledAtMs = -Infinity;

  constructor(clock: Clock) {
    this.#clock = clock;
    this.#offsetMs = clock.wall() - clock.now();
  }

  get needsSample(): boolean {
    return this.#clock.now() - this.#sampledAtMs > SAMPLE_EVERY_MS;
  }

  now(): number {
    return Math.floor(this.#clock.now() + this.#offsetMs);
  }

  /**
   * The database read its clock sometime between `sentAtMs` and now, so this adjusts the offset
   * just enough to fit that range.
   */
  addSample(databaseMs: number, sentAtMs: number): void {
    const [lowest, highest] = [databaseMs - this.#clock.now(), databaseMs + 1 - sentAtMs];
    this.#offsetMs = Math.min(Math.max(this.#offsetMs, lowest), highest);
    this.#sampledAtMs = sentAtMs;
  }
}
