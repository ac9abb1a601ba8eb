/** Lets concurrent callers share one call, which is aborted once they've all given up. */
import { abortable } from './abort.ts';

interface SharedCall<T> {
  readonly result: Promise<T>;
  readonly controller: AbortController;
  callers: number;
}

export class SharedCalls<T> {
  readonly #calls = new Map<string, SharedCall<T>>();

  async join(
    key: string,
    start: (signal: AbortSignal) => Promise<T>,
    signal: AbortSignal,
  ): Promise<T> {
    let call = this.#calls.get(key);
    if (!call) {
      const controller = new AbortController();
      call = { controller, callers: 0, result: start(controller.signal) };
      this.#calls.set(key, call);
    }
    call.callers++;
    try {
      return await abortable(call.result, signal);
    } finally {
      if (--call.callers === 0) {
        this.#calls.delete(key);
        if (signal.aborted) call.controller.abort(signal.reason);
      }
    }
  }
}
