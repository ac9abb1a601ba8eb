/**
 * Logs at most one line per second, so that clients that cause these lines cannot fill the disk. The next line reports
 * how many lines were dropped.
 */
import type { Clock } from '../base/clock.ts';
import { TokenBucket } from '../base/token-bucket.ts';
import type { Log } from './backend.ts';

export class LimitedLog {
  readonly #log: Log;
  readonly #clock: Clock;
  readonly #rate = new TokenBucket({ burst: 1, perSecond: 1 });
  #unlogged = 0;

  constructor(log: Log, clock: Clock) {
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
