/**
 * Logs one line per second after a burst, so that clients that cause these lines cannot fill the disk. The next line reports
 * how many lines were dropped.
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
