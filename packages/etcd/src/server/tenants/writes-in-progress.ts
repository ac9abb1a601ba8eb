/**
 * Tracks writes in progress, so that a permission change isn't acknowledged until all previously
 * authorized writes finish.
 */
import { type Deferred, deferred } from 'holdfast/internal';

/** The writes that began between two calls of `settled`. */
interface Generation {
  running: number;
  ended?: Deferred<void>;
}

export class WritesInProgress {
  #generation: Generation = { running: 0 };
  /** Resolves when the writes of all earlier generations have ended. */
  #earlier: Promise<void> = Promise.resolve();

  /** Returns the promise of the write. */
  add<T>(write: Promise<T>): Promise<T> {
    const generation = this.#generation;
    generation.running++;
    const end = (): void => {
      if (--generation.running === 0) generation.ended?.resolve();
    };
    write.then(end, end);
    return write;
  }

  /** Resolves when all writes so far have ended. Does not wait for later ones. */
  async settled(): Promise<void> {
    const generation = this.#generation;
    if (generation.running > 0) {
      generation.ended = deferred();
      this.#earlier = Promise.all([this.#earlier, generation.ended.promise]).then(() => {});
      this.#generation = { running: 0 };
    }
    await this.#earlier;
  }
}
