/**
 * Rate-limits log lines that clients can trigger, so that they can't fill the disk. After an
 * initial burst, it writes one line per second, and each line reports how many were dropped before
 * it.
 */
import type { Clock } from 'holdfast';
import { TokenBucket } from '../base/token-bucket.ts';
import type { Log } from './log.ts';

export class LimitedLog {
  readonly #log: Log;
  readonly #clock: Clock;
  readonly #rate: TokenBucket;
  #unlogged = 0;

  constructor(log: Log, clock: Clock, burst = 1) {
    this.#rate = new TokenBucket({ burst, perSecond: 1 });
    this.#log = log;
    this.#clock = clock;
  }

  write(...[level, message, details]: Parameters<Log>): void {
    if (!this.#rate.take(this.#clock.now())) {
      this.#unlogged++;
      return;
    }
    const gap = this.#unlogged > 0 ? { unloggedBefore: this.#unlogged } : {};
    this.#unlogged = 0;
    this.#log(level, message, { ...details, ...gap });
  }
}
