/**
 * Caches the results of slow computations, so that duplicate messages are only processed once.
 * Failures never evict a cached result.
 */
const REMEMBERED_MAX = 1_000;

export class RecentResults<T> {
  readonly #running = new Map<string, Promise<T>>();
  readonly #done = new Map<string, T>();

  async get(key: string, calculate: () => Promise<T>): Promise<T> {
    const known = this.#done.get(key) ?? this.#running.get(key);
    if (known) return await known;
    const running = calculate();
    this.#running.set(key, running);
    try {
      const result = await running;
      if (this.#done.set(key, result).size > REMEMBERED_MAX)
        this.#done.delete(this.#done.keys().next().value!);
      return result;
    } finally {
      this.#running.delete(key);
    }
  }
}
