/** Runs a bounded number of tasks at a time. The others wait in order, and have not begun yet. */
import { onAbort } from '../base/abort.ts';
import { abortError } from './errors.ts';

export class ConcurrencyLimit {
  readonly #max: number;
  #running = 0;
  readonly #waiting = new Set<() => void>();

  constructor(max: number) {
    this.#max = max;
  }

  get isIdle(): boolean {
    return this.#running === 0;
  }

  /** Rejects at once when the signal aborts while the task waits. Later the task heeds it itself. */
  async run<T>(task: () => Promise<T>, signal?: AbortSignal): Promise<T> {
    if (this.#running < this.#max) this.#running++;
    else await this.#turn(signal);
    try {
      return await task();
    } finally {
      const [next] = this.#waiting;
      if (next) next();
      else this.#running--;
    }
  }

  /** Resolves when a task that has ended leaves its place to this one. */
  #turn(signal: AbortSignal | undefined): Promise<void> {
    return new Promise((resolve, reject) => {
      const begin = (): void => {
        this.#waiting.delete(begin);
        forget?.();
        resolve();
      };
      const forget =
        signal &&
        onAbort(signal, () => {
          this.#waiting.delete(begin);
          reject(abortError(signal, 'rejected'));
        });
      this.#waiting.add(begin);
    });
  }
}
