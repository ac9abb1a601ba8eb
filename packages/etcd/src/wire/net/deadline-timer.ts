/** Enforces all of a server's or client's call deadlines with a single timer. */
import type { Clock } from 'holdfast';
import { Deadlines, type Expiring } from '../grpc/deadlines.ts';

/** Limits the work per event-loop turn, because one client can make thousands of deadlines expire together. */
const EXPIRED_PER_TURN = 256;

export class DeadlineTimer {
  readonly #clock: Clock;
  readonly #expiredPerTurn: number;
  readonly #deadlines = new Deadlines();
  /** When the timer fires. It stays in the past during expiry, so that a new deadline does not start a second timer. */
  #armedAtMs = Number.POSITIVE_INFINITY;
  /** Kept between calls, because the timer can fire several times in one turn. */
  #expiredInTurn = 0;
  #isStopped = false;
  #cancel: () => void = () => {};

  constructor(clock: Clock, expiredPerTurn: number = EXPIRED_PER_TURN) {
    this.#clock = clock;
    this.#expiredPerTurn = expiredPerTurn;
  }

  add(entry: Expiring, atMs: number, now: number): void {
    this.#deadlines.add(entry, atMs, now);
    this.#arm();
  }

  remove(entry: Expiring): void {
    this.#deadlines.remove(entry);
  }

  /** No deadline expires after this. */
  stop(): void {
    this.#cancel();
    this.#isStopped = true;
  }

  #arm(): void {
    const atMs = this.#deadlines.nextAtMs;
    if (this.#isStopped || atMs >= this.#armedAtMs) return;
    this.#cancel();
    this.#armedAtMs = atMs;
    this.#cancel = this.#clock.wakeAt(atMs, () =>
      this.#expire(this.#deadlines.expire(this.#clock.now())),
    );
  }

  #expire(steps: Iterator<void>): void {
    while (this.#expiredInTurn < this.#expiredPerTurn) {
      if (steps.next().done) {
        this.#armedAtMs = Number.POSITIVE_INFINITY;
        this.#arm();
        return;
      }
      if (this.#expiredInTurn++ === 0) setImmediate(() => (this.#expiredInTurn = 0));
    }
    // Not a timer, which Node.js runs in the same turn if ending these calls takes a millisecond.
    const next = setImmediate(() => this.#expire(steps));
    this.#cancel = () => clearImmediate(next);
  }
}
