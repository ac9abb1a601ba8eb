/**
 * An unordered set with O(1) `add` and `delete` that doesn't create garbage. Under heavy churn, a
 * JavaScript `Set` keeps replacing its internal table. A discarded table in the old generation
 * still points to its successors, which keeps their deleted items in memory until a full garbage
 * collection.
 */
export interface Indexed {
  /** The index in the set. Only the set uses it. */
  index?: number | undefined;
}

export class UnorderedSet<T extends Indexed> implements Iterable<T> {
  readonly #items: T[] = [];

  get size(): number {
    return this.#items.length;
  }

  has(item: T): boolean {
    return item.index !== undefined && this.#items[item.index] === item;
  }

  /** The item must not be in this set or another one. */
  add(item: T): void {
    item.index = this.#items.push(item) - 1;
  }

  /** Does nothing if the item is not in the set. */
  delete(item: T): void {
    if (!this.has(item)) return;
    const last = this.#items.pop()!;
    if (last !== item) {
      last.index = item.index;
      this.#items[item.index!] = last;
    }
    item.index = undefined;
  }

  /** Visits each item once, even if it is deleted during the iteration. */
  [Symbol.iterator](): Iterator<T> {
    return [...this.#items][Symbol.iterator]();
  }
}
