/**
 * Counts a serverless client's active calls, requests, and streams, so that it can disconnect when
 * the last one finishes.
 */
export class Activity {
  readonly #onIdle: () => void;
  #count = 0;

  /** `onIdle` runs before the last call settles, because the process may be frozen right after that. */
  constructor(onIdle: () => void) {
    this.#onIdle = onIdle;
  }

  begin(): void {
    this.#count++;
  }

  end(): void {
    if (--this.#count === 0) this.#onIdle();
  }
}

/**
 * Counts the callback as activity. Use it for code that bypasses the client and calls the backend
 * directly.
 */
export function asActivity<T>(
  activity: Activity | undefined,
  callback: () => Promise<T>,
): Promise<T> {
  activity?.begin();
  return callback().finally(() => activity?.end());
}
