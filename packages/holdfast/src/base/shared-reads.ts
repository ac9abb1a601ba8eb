/**
 * Lets concurrent requests for the same data share one read. A result is never older than its
 * request: requests that arrive during a read share the next one.
 */
export class SharedReads<T> {
  readonly #reads = new Map<string, { readonly now: Promise<T>; next?: Promise<T> }>();

  get(key: string, read: () => Promise<T>): Promise<T> {
    const running = this.#reads.get(key);
    if (!running) return this.#start(key, read);
    const readAgain = (): Promise<T> => this.#start(key, read);
    running.next ??= running.now.then(readAgain, readAgain);
    return running.next;
  }

  #start(key: string, read: () => Promise<T>): Promise<T> {
    const running: { now: Promise<T>; next?: Promise<T> } = { now: read() };
    this.#reads.set(key, running);
    const forget = (): void => {
      if (!running.next) this.#reads.delete(key);
    };
    running.now.then(forget, forget);
    return running.now;
  }
}
