/**
 * Counts a client's running tasks, so that `close` can wait for them during a graceful shutdown.
 */
import { HoldfastError } from '../model/errors.ts';

export class Drain {
  /** The client resolves this when the `close` or `drain` call that started the drain finishes. */
  readonly ended: PromiseWithResolvers<void> = Promise.withResolvers();
  /** Functions that hand off running jobs. `close` briefly awaits them before releasing locks. */
  readonly handovers = new Set<() => unknown>();
  readonly #begun = new AbortController();
  readonly #idle = Promise.withResolvers<void>();
  #working = 0;

  /**
   * Aborts when the drain starts. This stops tasks that never finish by themselves, such as a
   * leader's callback.
   */
  get signal(): AbortSignal {
    return this.#begun.signal;
  }

  /** Registers a running task. Call the returned function exactly once, when the task finishes. */
  beginTask(): () => void {
    this.#working++;
    return this.#endTask;
  }

  /** Starts the drain, and resolves as soon as no tasks are running. */
  begin(): Promise<void> {
    const end = this.beginTask();
    this.#begun.abort(new HoldfastError('closed', 'The client is closing.'));
    // Avoid `queueMicrotask`, which Jest's fake timers replace.
    void Promise.resolve().then(end);
    return this.#idle.promise;
  }

  readonly #endTask = (): void => {
    if (--this.#working === 0 && this.signal.aborted) this.#idle.resolve();
  };
}
