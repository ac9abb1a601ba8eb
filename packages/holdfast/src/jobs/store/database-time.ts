/**
 * The database's clock, as this process knows it. Statements carry absolute times, so a late one cannot prolong a lease or
 * a deadline.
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

  /** The database has read its clock between `sentAtMs` and now. The offset moves only as far as that proves it wrong. */
  addSample(databaseMs: number, sentAtMs: number): void {
    const [lowest, highest] = [databaseMs - this.#clock.now(), databaseMs + 1 - sentAtMs];
    this.#offsetMs = Math.min(Math.max(this.#offsetMs, lowest), highest);
    this.#sampledAtMs = sentAtMs;
  }
}
