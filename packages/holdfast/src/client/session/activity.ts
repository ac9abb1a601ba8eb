/** Counts the calls, requests and streams of a serverless client, so that it can close its connections after the last. */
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

/** For code that sends requests to the backend directly, and not through the client. */
export function asActivity<T>(
  activity: Activity | undefined,
  callback: () => Promise<T>,
): Promise<T> {
  activity?.begin();
  return callback().finally(() => activity?.end());
}
