/** Counts the work of a client, so that `close` can wait for it. */
import { type Deferred, deferred } from '../base/deferred.ts';
import { HoldfastError } from '../model/errors.ts';

export class Drain {
  /** The client resolves this when the `close` or `drain` that has begun the drain has ended. */
  readonly ended: Deferred<void> = deferred();
  /** The client runs these when it closes, and waits a moment for them before it frees its locks. */
  readonly handovers = new Set<() => unknown>();
  readonly #begun = new AbortController();
  readonly #idle = deferred<void>();
  #working = 0;

  /** Aborts when the drain begins. Work that never ends by itself, such as that of a leader, stops then. */
  get signal(): AbortSignal {
    return this.#begun.signal;
  }

  /** Registers running work. The caller calls the returned function once, when the work has ended. */
  beginTask(): () => void {
    this.#working++;
    return this.#endTask;
  }

  /** Resolves as soon as there is no work. */
  begin(): Promise<void> {
    const end = this.beginTask();
    this.#begun.abort(new HoldfastError('closed', 'the client is closing'));
    queueMicrotask(end);
    return this.#idle.promise;
  }

  readonly #endTask = (): void => {
    if (--this.#working === 0 && this.signal.aborted) this.#idle.resolve();
  };
}
