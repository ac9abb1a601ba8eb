/**
 * A map for client-chosen IDs that resists hash flooding. V8 hashes numbers and bigints without a
 * seed, so a client could pick colliding IDs and make every lookup in a plain `Map` scan all of
 * them. Strings are safe because V8 hashes them with a random seed.
 */
export class IdMap<K extends bigint | number, V> {
  readonly #values = new Map<string, V>();

  get size(): number {
    return this.#values.size;
  }

  has(id: K): boolean {
    return this.#values.has(keyOf(id));
  }

  get(id: K): V | undefined {
    return this.#values.get(keyOf(id));
  }

  set(id: K, value: V): void {
    this.#values.set(keyOf(id), value);
  }

  delete(id: K): boolean {
    return this.#values.delete(keyOf(id));
  }

  /** Deletes the entry that was added first. */
  deleteOldest(): void {
    this.#values.delete(this.#values.keys().next().value ?? '');
  }

  clear(): void {
    this.#values.clear();
  }

  /** In the order in which they were added. */
  values(): MapIterator<V> {
    return this.#values.values();
  }
}

function keyOf(id: bigint | number): string {
  return id.toString(16);
}
