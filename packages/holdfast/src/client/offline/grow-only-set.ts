/**
 * A grow-only set (G-Set) is a CRDT for replicas that change offline and merge later. All replicas
 * converge on the same set, no matter how often or in what order they merge.
 */
import { HoldfastError, invalidArgument } from '../../model/errors.ts';

/**
 * A CRDT set of strings that supports adding and merging, but not removing (a G-Set).
 * @beta
 */
export class GrowOnlySet implements Iterable<string> {
  readonly #elements = new Set<string>();

  constructor(elements: Iterable<string> = []) {
    for (const element of elements) this.add(element);
  }

  /** Loads a set that was saved with `String(set)`. Throws `corrupt` if it can't be parsed. */
  static parse(text: string): GrowOnlySet {
    const elements = parseSavedSet(text);
    if (isStringArray(elements)) return new GrowOnlySet(elements);
    throw corruptSetError();
  }

  get size(): number {
    return this.#elements.size;
  }

  add(element: string): void {
    this.#elements.add(checkElement(element));
  }

  has(element: string): boolean {
    return this.#elements.has(element);
  }

  /** Adds all the elements from another replica. */
  merge(other: GrowOnlySet): void {
    for (const element of other) this.#elements.add(element);
  }

  /** Yields the elements in sorted order, so that equal sets serialize to the same string. */
  [Symbol.iterator](): Iterator<string> {
    return [...this.#elements].sort()[Symbol.iterator]();
  }

  toJSON(): readonly string[] {
    return [...this];
  }

  toString(): string {
    return JSON.stringify(this);
  }
}

export function checkElement(element: string): string {
  if (typeof element === 'string') return element;
  throw invalidArgument(`Set elements must be strings, but got ${element}.`);
}

export function isStringArray(value: unknown): value is readonly string[] {
  return Array.isArray(value) && value.every((one) => typeof one === 'string');
}

export function parseSavedSet(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch {
    throw corruptSetError();
  }
}

export function corruptSetError(): HoldfastError {
  return new HoldfastError('corrupt', "Can't parse the set. Pass the output of String(set).");
}
