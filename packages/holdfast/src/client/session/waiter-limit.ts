/** Keeps a burst of calls for one lock in memory, on backends where a long queue is slow. */
import { ConcurrencyLimit } from '../../model/concurrency-limit.ts';

/** Waits for `room`, or rejects to give up. */
type Wait = (room: Promise<void>) => Promise<void>;

export class WaiterLimit {
  readonly #max: number;
  readonly #byName = new Map<string, ConcurrencyLimit>();

  constructor(max: number) {
    this.#max = max;
  }

  /**
   * Resolves once the caller may join the backend's queues for all these names. Call the returned
   * function when the request is no longer waiting.
   */
  async enter(names: readonly string[], wait: Wait): Promise<() => void> {
    const entered: string[] = [];
    const leave = (): void => {
      for (const name of entered) this.#leave(name);
    };
    try {
      // Every call enters in the same order, so two calls never wait for each other's room.
      for (const name of names.toSorted()) {
        await this.#enter(name, wait);
        entered.push(name);
      }
      return leave;
    } catch (error) {
      leave();
      throw error;
    }
  }

  async #enter(name: string, wait: Wait): Promise<void> {
    const limit = this.#byName.get(name) ?? new ConcurrencyLimit(this.#max);
    this.#byName.set(name, limit);
    let cancel = (_error: unknown): void => {};
    const room = limit.enter((fail) => {
      cancel = fail;
      return () => {};
    });
    try {
      if (room) await wait(room);
    } catch (error) {
      cancel(error);
      // The call may have been let in just as it gave up.
      room?.then(
        () => this.#leave(name),
        () => {},
      );
      throw error;
    }
  }

  #leave(name: string): void {
    const limit = this.#byName.get(name)!;
    limit.leave();
    if (limit.isIdle) this.#byName.delete(name);
  }
}
