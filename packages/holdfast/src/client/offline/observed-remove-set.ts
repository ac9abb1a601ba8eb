/**
 * An observed-remove set (OR-Set) is a CRDT for replicas that change offline and merge later.
 * Removing an element only cancels the additions that the replica has seen, so if another replica
 * adds it concurrently, the element stays. To remove an element permanently, call `revoke`.
 *
 * Removed elements don't leave tombstones. Each replica has an actor ID and numbers its additions:
 * a1, a2, and so on. It also tracks the highest number it has seen from each actor. If a replica
 * has seen an addition but doesn't have the element, the element must have been removed.
 *
 *   a adds x          a: x by a1, seen a1
 *   b merges a        b: x by a1, seen a1
 *   b removes x       b:          seen a1
 *   a merges b        a:          seen a1    b has seen a1 but doesn't have x
 *
 * Two additions must never share an actor ID and number, so each new replica gets a random ID.
 * `parse` keeps the saved ID. To use a backup or another machine's state, parse it and merge it
 * into a new set.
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

/** The highest addition number that a replica has seen from each actor. */
type VersionVector = Map<string, number>;

/**
 * An element's additions that haven't been removed, as far as this replica knows. It maps each
 * actor to one addition number.
 */
type Additions = ReadonlyMap<string, number>;

/** @beta */
export interface ObservedRemoveSetOptions {
  readonly random?: Random | undefined;
}

/** A CRDT set of strings that supports adding, removing, and merging (an OR-Set). @beta */
export class ObservedRemoveSet implements Iterable<string> {
  #actor: string;
  readonly #random: Random;
  readonly #seen: VersionVector = new Map();
  readonly #elements = new Map<string, Additions>();
  readonly #revoked = new GrowOnlySet();

  /** Creates an empty replica. To start with another replica's elements, merge it into this one. */
  constructor({ random = systemRandom }: ObservedRemoveSetOptions = {}) {
    this.#random = random;
    this.#actor = newActor(random);
  }

  /**
   * Loads a set that was saved with `String(set)`, including its actor ID. Throws `corrupt` if it
   * can't be parsed.
   *
   * Only modify the result if `text` is the latest state that this machine saved. To use a backup
   * or another machine's state, merge the result into a new set instead.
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

  /** Adds an element. Returns false without adding it if the element was revoked. */
  add(element: string): boolean {
    if (this.#revoked.has(checkElement(element))) return false;
    const number = newest(this.#seen, this.#actor) + 1;
    this.#seen.set(this.#actor, number);
    this.#elements.set(element, new Map([[this.#actor, number]]));
    return true;
  }

  /** Removes an element. A later merge brings it back if another replica added it concurrently. */
  remove(element: string): void {
    this.#elements.delete(element);
  }

  /**
   * Permanently removes an element from this replica and all that merge with it. Revocations are
   * stored forever.
   */
  revoke(element: string): void {
    this.#revoked.add(element);
    this.#elements.delete(element);
  }

  /**
   * Merges another replica into this one. If `other` reveals that this replica was restored from a
   * backup, this replica switches to a new actor ID.
   *
   * Throws `conflict` and changes nothing if it detects that two replicas used the same actor ID.
   * See `parse` for how to avoid that.
   */
  merge(other: ObservedRemoveSet): void {
    const merged = this.#mergedElements(other);
    // If the other replica has seen more of our additions than we have, we were restored from a
    // backup.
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

  /** Serializes the set, so that you can save it locally or send it to other replicas. */
  toString(): string {
    return JSON.stringify(this);
  }
}

/** Drops the additions that the other replica has seen and removed. */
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

/**
 * Throws if two elements share an actor ID and number, because a merge would treat each as removed
 * by the other replica.
 */
function checkNoReusedNumbers(...copies: readonly ReadonlyMap<string, Additions>[]): void {
  const elementOf = new Map<string, string>();
  for (const [element, additions] of copies.flatMap((copy) => [...copy])) {
    for (const addition of additions) {
      const name = addition.join();
      if ((elementOf.get(name) ?? element) !== element) {
        const text = `Two copies of this set use the same actor ID "${addition[0]}". Replace one of them with a new set, adding the same elements and repeating its revocations.`;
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
