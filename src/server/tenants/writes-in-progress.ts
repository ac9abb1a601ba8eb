/**
 * Tracks running writes. A change of permissions is acknowledged only after the writes that were authorized before it
 * have ended.
 */
import { type Deferred, deferred } from '../../base/deferred.ts';
import type { ScheduleRead } from '../../engine/contract.ts';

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
    const end = this.#begin();
    write.then(end, end);
    return write;
  }

  /**
   * Counts a transaction, except while it waits in `scheduleRead`: a slow client could prolong that wait. The caller
   * must authorize the transaction again after the wait.
   */
  addScheduled<T>(
    scheduleRead: ScheduleRead,
    write: (scheduleRead: ScheduleRead) => Promise<T>,
  ): Promise<T> {
    let end = this.#begin();
    const uncountedWait: ScheduleRead = (read) => {
      end();
      return scheduleRead((onGrowth) => {
        end = this.#begin();
        return read(onGrowth);
      });
    };
    const result = write(uncountedWait);
    const endLast = (): void => end();
    result.then(endLast, endLast);
    return result;
  }

  /** Counts a write until the returned function is called. Further calls have no effect. */
  #begin(): () => void {
    const generation = this.#generation;
    generation.running++;
    let hasEnded = false;
    return () => {
      if (hasEnded) return;
      hasEnded = true;
      if (--generation.running === 0) generation.ended?.resolve();
    };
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
