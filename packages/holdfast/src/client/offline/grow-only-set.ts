/**
 * A set that only grows (G-Set), for copies that change while they are offline and are merged later. Merging in any order, and
 * more than once, gives the same set everywhere.
 */
import { HoldfastError, invalidArgument } from '../../model/errors.ts';

/** @beta */
export class GrowOnlySet implements Iterable<string> {
  readonly #elements = new Set<string>();

  constructor(elements: Iterable<string> = []) {
    for (const element of elements) this.add(element);
  }

  /** Reads the text of `String(set)`. Errors: `corrupt`. */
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

  /** Adds all elements of another copy. */
  merge(other: GrowOnlySet): void {
    for (const element of other) this.#elements.add(element);
  }

  /** Yields the elements in sorted order, so that all copies with the same elements are equal as text. */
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
  throw invalidArgument(`the elements of a set must be strings, got ${element}`);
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
  return new HoldfastError('corrupt', 'cannot parse the set: expected the output of String(set)');
}
