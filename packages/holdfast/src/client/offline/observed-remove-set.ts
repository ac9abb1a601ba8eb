/**
 * A set with add and remove (OR-Set), for copies that change while they are offline and are merged later. A removal
 * affects only the additions that its copy has seen. So if one copy removes an element and another adds it
 * concurrently, the element stays. To remove an element permanently, call `revoke`.
 *
 * Removed elements leave no tombstones. Each copy has an id, its actor, and numbers its additions: a1, a2, … It knows
 * the highest number of each actor that it has seen. If a copy has seen an addition but does not have the element, the
 * element was removed.
 *
 *   a adds x          a: x by a1, seen a1
 *   b merges a        b: x by a1, seen a1
 *   b removes x       b:          seen a1
 *   a merges b        a:          seen a1    b has seen a1 and has no x
 *
 * No two additions may have the same actor and number, so each new copy gets a random actor. `parse` keeps the saved
 * actor. To use a backup or the state of another machine, parse it and merge it into a new set.
 */

import { toHex } from '../../base/bytes.ts';
import { systemRandom } from '../../base/node/system.ts';
import type { Random } from '../../base/random.ts';
import { HoldfastError } from '../../model/errors.ts';
import {
  checkElement,
  corruptSetError,
  GrowOnlySet,
  isStringArray,
  parseSavedSet,
} from './grow-only-set.ts';

/** For each actor, the highest addition number that a copy has seen. */
type VersionVector = Map<string, number>;

/** The additions of one element that this copy does not know to be removed: actor and number. At most one for each actor. */
type Additions = ReadonlyMap<string, number>;

/** @beta */
export interface ObservedRemoveSetOptions {
  readonly random?: Random | undefined;
}

/** @beta */
export class ObservedRemoveSet implements Iterable<string> {
  #actor: string;
  readonly #random: Random;
  readonly #seen: VersionVector = new Map();
  readonly #elements = new Map<string, Additions>();
  readonly #revoked = new GrowOnlySet();

  /** A new copy. Merge another one into it to begin with its elements. */
  constructor({ random = systemRandom }: ObservedRemoveSetOptions = {}) {
    this.#random = random;
    this.#actor = newActor(random);
  }

  /**
   * Loads a set that `String(set)` has saved, and keeps its actor. Modify the returned set only if `text` is the last
   * state that this machine saved.
   * Merge a backup or another machine's state into a new set instead. Errors: `corrupt`.
   */
  static parse(text: string, options?: ObservedRemoveSetOptions): ObservedRemoveSet {
    const saved = parseSavedSet(text) as Partial<ReturnType<ObservedRemoveSet['toJSON']>> | null;
    const { actor, seen, elements, revoked } = saved ?? {};
    const isValid =
      typeof actor === 'string' &&
      isActorCounterList(seen) &&
      Array.isArray(elements) &&
      elements.every(
        (one) => Array.isArray(one) && typeof one[0] === 'string' && isActorCounterList(one[1]),
      ) &&
      isStringArray(revoked);
    if (!isValid) throw corruptSetError();
    const set = new ObservedRemoveSet(options);
    set.#actor = actor;
    for (const [name, number] of seen) set.#seen.set(name, number);
    for (const [element, additions] of elements) set.#elements.set(element, new Map(additions));
    for (const element of revoked) set.revoke(element);
    return set;
  }

  get size(): number {
    return this.#elements.size;
  }

  has(element: string): boolean {
    return this.#elements.has(element);
  }

  /** Returns false if the element was revoked. */
  add(element: string): boolean {
    if (this.#revoked.has(checkElement(element))) return false;
    const number = newest(this.#seen, this.#actor) + 1;
    this.#seen.set(this.#actor, number);
    this.#elements.set(element, new Map([[this.#actor, number]]));
    return true;
  }

  /** Removes an element. A merge restores it if the other copy has an addition of it that this copy has not seen. */
  remove(element: string): void {
    this.#elements.delete(element);
  }

  /** Removes an element for good, from all copies. Each revocation is kept for ever. */
  revoke(element: string): void {
    this.#revoked.add(element);
    this.#elements.delete(element);
  }

  /**
   * Takes a new actor if `other` shows that this copy was restored from a backup.
   * Errors: `conflict` if it detects that two copies have used one actor; see `parse`. This copy is unchanged then.
   */
  merge(other: ObservedRemoveSet): void {
    const merged = this.#mergedElements(other);
    // The other copy has seen additions of ours that we do not know, so we were restored from a backup.
    const isOutdated = newest(other.#seen, this.#actor) > newest(this.#seen, this.#actor);
    if (isOutdated) this.#actor = newActor(this.#random);
    this.#elements.clear();
    for (const [element, additions] of merged) this.#elements.set(element, additions);
    for (const [actor, number] of other.#seen) {
      this.#seen.set(actor, Math.max(number, newest(this.#seen, actor)));
    }
    this.#revoked.merge(other.#revoked);
    for (const element of this.#revoked) this.#elements.delete(element);
  }

  #mergedElements(other: ObservedRemoveSet): Map<string, Additions> {
    checkNoReusedNumbers(this.#elements, other.#elements);
    const merged = new Map<string, Additions>();
    for (const element of new Set([...this.#elements.keys(), ...other.#elements.keys()])) {
      const [own = new Map(), theirs = new Map()] = [this, other].map((set) =>
        set.#elements.get(element),
      );
      const kept = new Map([
        ...survivingAdditions(own, theirs, other.#seen),
        ...survivingAdditions(theirs, own, this.#seen),
      ]);
      if (kept.size > 0) merged.set(element, kept);
    }
    return merged;
  }

  /** Yields the elements in sorted order. */
  [Symbol.iterator](): Iterator<string> {
    return [...this.#elements.keys()].sort()[Symbol.iterator]();
  }

  toJSON(): {
    readonly actor: string;
    readonly seen: readonly (readonly [string, number])[];
    readonly elements: readonly (readonly [string, readonly (readonly [string, number])[]])[];
    readonly revoked: readonly string[];
  } {
    return {
      actor: this.#actor,
      seen: [...this.#seen],
      elements: [...this.#elements].map(([element, additions]) => [element, [...additions]]),
      revoked: [...this.#revoked],
    };
  }

  /** The text to save on this machine and to send to others. */
  toString(): string {
    return JSON.stringify(this);
  }
}

/** Drops the additions that the other copy has seen and removed. */
function survivingAdditions(
  own: Additions,
  theirs: Additions,
  seenByThem: VersionVector,
): [string, number][] {
  return [...own].filter(
    ([actor, number]) => theirs.get(actor) === number || number > newest(seenByThem, actor),
  );
}

function newest(seen: VersionVector, actor: string): number {
  return seen.get(actor) ?? 0;
}

/** Throws if two elements share an actor and number. A merge would treat each as removed by the other copy. */
function checkNoReusedNumbers(...copies: readonly ReadonlyMap<string, Additions>[]): void {
  const elementOf = new Map<string, string>();
  for (const [element, additions] of copies.flatMap((copy) => [...copy])) {
    for (const addition of additions) {
      const name = addition.join();
      if ((elementOf.get(name) ?? element) !== element) {
        const text = `two copies of this set use the same actor id "${addition[0]}": add the elements of one copy to a new set, repeat its revocations there, and use the new set in its place`;
        throw new HoldfastError('conflict', text);
      }
      elementOf.set(name, element);
    }
  }
}

function newActor(random: Random): string {
  return toHex(random.bytes(8));
}

function isActorCounterList(value: unknown): value is readonly (readonly [string, number])[] {
  return (
    Array.isArray(value) &&
    value.every(
      (one) =>
        Array.isArray(one) &&
        typeof one[0] === 'string' &&
        Number.isSafeInteger(one[1]) &&
        one[1] > 0,
    )
  );
}
