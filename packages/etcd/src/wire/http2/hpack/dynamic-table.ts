/**
 * The HPACK dynamic table (RFC 7541, section 2.3.2), which is a FIFO list with a size limit in
 * bytes. Index 1 is the newest entry.
 *
 * `version` increases with every change, so header block caches can tell when they're stale.
 */
import type { Header } from '../headers.ts';

/** The size of an entry in addition to its name and value (RFC 7541, section 4.1). */
export const ENTRY_OVERHEAD = 32;

export function fieldSize(name: string, value: string): number {
  return name.length + value.length + ENTRY_OVERHEAD;
}

export class DynamicTable {
  #ring: (Header | undefined)[] = new Array(16).fill(undefined);
  #added = 0;
  #count = 0;
  #size = 0;
  #capacity: number;
  readonly #onEvict: (entry: Header, number: number) => void;
  version = 0;

  constructor(capacity: number, onEvict: (entry: Header, number: number) => void) {
    this.#capacity = capacity;
    this.#onEvict = onEvict;
  }

  get size(): number {
    return this.#size;
  }

  get capacity(): number {
    return this.#capacity;
  }

  /** How many entries were ever added. They are numbered from 0. An entry's index in this table is `added - number`. */
  get added(): number {
    return this.#added;
  }

  at(index: number): Header | undefined {
    if (index < 1 || index > this.#count) return undefined;
    return this.#ring[(this.#added - index) & (this.#ring.length - 1)];
  }

  /** Returns false if the entry is larger than the table. That is legal, and empties the table. */
  add(entry: Header): boolean {
    const size = fieldSize(entry[0], entry[1]);
    this.version++;
    while (this.#count > 0 && this.#size + size > this.#capacity) this.#evict();
    if (size > this.#capacity) return false;
    if (this.#count === this.#ring.length) this.#grow();
    this.#ring[this.#added & (this.#ring.length - 1)] = entry;
    this.#added++;
    this.#count++;
    this.#size += size;
    return true;
  }

  resize(capacity: number): void {
    if (capacity === this.#capacity) return;
    this.version++;
    this.#capacity = capacity;
    while (this.#size > capacity) this.#evict();
  }

  #evict(): void {
    const number = this.#added - this.#count;
    const slot = number & (this.#ring.length - 1);
    const entry = this.#ring[slot]!;
    this.#ring[slot] = undefined;
    this.#count--;
    this.#size -= fieldSize(entry[0], entry[1]);
    this.#onEvict(entry, number);
  }

  #grow(): void {
    const larger: (Header | undefined)[] = new Array(this.#ring.length * 2).fill(undefined);
    for (let number = this.#added - this.#count; number < this.#added; number++) {
      larger[number & (larger.length - 1)] = this.#ring[number & (this.#ring.length - 1)];
    }
    this.#ring = larger;
  }
}
