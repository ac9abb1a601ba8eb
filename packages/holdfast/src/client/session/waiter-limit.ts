/** Keeps a burst of calls for one lock in memory, on backends where a long queue is slow. */
import { ConcurrencyLimit } from '../../model/concurrency-limit.ts';

export class WaiterLimit {
  readonly #max: number;
  readonly #byNames = new Map<string, ConcurrencyLimit>();

  constructor(max: number) {
    this.#max = max;
  }

  /**
   * Resolves once the caller may join the backend's queue. Call the returned function when the
   * request is no longer waiting. If there's no room yet, this calls `wait`, which can reject to
   * give up.
   */
  async enter(
    names: readonly string[],
    wait: (room: Promise<void>) => Promise<void>,
  ): Promise<() => void> {
    const key = names.join('\0');
    const limit = this.#byNames.get(key) ?? new ConcurrencyLimit(this.#max);
    this.#byNames.set(key, limit);
    const leave = (): void => {
      limit.leave();
      if (limit.isIdle) this.#byNames.delete(key);
    };
    let cancel = (_error: unknown): void => {};
    const room = limit.enter((fail) => {
      cancel = fail;
      return () => {};
    });
    try {
      if (room) await wait(room);
      return leave;
    } catch (error) {
      cancel(error);
      // The call may have been let in just as it gave up.
      room?.then(leave, () => {});
      throw error;
    }
  }
}
