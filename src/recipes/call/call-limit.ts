/** Limits how many calls do something at a time. The others wait in order. */

import { deferred } from '../../base/deferred.ts';
import { type QueueKey, RoundRobin } from '../../base/round-robin.ts';
import type { Interruption } from './interruption.ts';

/** With one key, a `RoundRobin` is a plain queue that items can leave. `shift` would copy a long array each time. */
export const IN_ORDER: QueueKey = { group: '', member: {} };

export class CallLimit {
  readonly #max: number;
  #running = 0;
  /** Created when it is used: most limits are never reached. */
  #waiting: RoundRobin<() => void> | undefined;

  constructor(max: number) {
    this.#max = max;
  }

  /** Returns a promise if the caller must wait for its turn. Call `leave` after each turn. */
  enter(interruption: Interruption | undefined): Promise<void> | undefined {
    if (this.#running >= this.#max) return this.#wait(interruption);
    this.#running++;
    return undefined;
  }

  leave(): void {
    const next = this.#waiting?.next();
    if (next) next();
    else this.#running--;
  }

  async #wait(interruption: Interruption | undefined): Promise<void> {
    const turn = deferred<void>();
    this.#waiting ??= new RoundRobin();
    const entry = this.#waiting.add(IN_ORDER, turn.resolve);
    try {
      await (interruption ? interruption.race(turn.promise) : turn.promise);
    } catch (error) {
      // Its turn may have come in the same moment.
      if (entry.queue) this.#waiting.drop(entry);
      else this.leave();
      throw error;
    }
  }
}
