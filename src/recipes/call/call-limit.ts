/** Limits how many calls do something at a time. The others wait in order. */
import type { Interruption } from './interruption.ts';

export class CallLimit {
  readonly #max: number;
  #running = 0;
  readonly #waiting: (() => void)[] = [];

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
    const next = this.#waiting.shift();
    if (next) next();
    else this.#running--;
  }

  async #wait(interruption: Interruption | undefined): Promise<void> {
    const turn = new Promise<void>((resolve) => this.#waiting.push(resolve));
    try {
      await (interruption ? interruption.race(turn) : turn);
    } catch (error) {
      void turn.then(() => this.leave());
      throw error;
    }
  }
}
