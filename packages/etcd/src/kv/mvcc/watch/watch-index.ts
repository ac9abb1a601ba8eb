/**
 * Indexes watches by range, so that watches on unrelated keys don't slow down a commit. Watches on
 * the same range form a group. Single-key watches, which locks use, are looked up directly, and the
 * rest are kept in a tree.
 */

import { type Bytes, binaryString } from 'holdfast/internal';
import type { Interval } from '../../model/range.ts';
import { RangeTree } from './range-tree.ts';
import type { Watcher, WatchGroup } from './watcher.ts';

/**
 * Longer keys go into the tree. V8 hashes very long strings by their length alone, so a client could make every lookup
 * compare all of its keys.
 */
const LOOKUP_BYTES_MAX = 4_096;

/** An estimate: deleting one range from the tree costs as much as rebuilding a tree of this many ranges. */
const DELETE_COST = 32;

/** Comparing this many bytes of keys takes about as long as the rest of the work for one watch. */
const BYTES_PER_WATCH = 512;

/** The work of adding, removing or matching a range, as a number of watches with short keys. */
export function weighRange({ start, end }: Interval): number {
  return 1 + Math.floor((start.length + (end?.length ?? 0)) / BYTES_PER_WATCH);
}

function isLookedUp({ single, start }: Interval): boolean {
  return single && start.length <= LOOKUP_BYTES_MAX;
}

export class WatchIndex {
  readonly #keys = new Map<string, WatchGroup>();
  /** Counts the keys in `#keys` by length. So most changes can skip the lookup, which would allocate a string. */
  readonly #lengths = new Map<number, number>();
  readonly #ranges = new RangeTree<WatchGroup>();
  #size = 0;

  get size(): number {
    return this.#size;
  }

  /** Returns the group of the watch. `known` is a group of the same range, which saves the search. */
  add(watcher: Watcher, known?: WatchGroup): WatchGroup {
    const { range } = watcher;
    const group = known?.isIndexed ? known : (this.#find(range) ?? this.#create(range));
    group.watchers.add(watcher);
    this.#size++;
    return group;
  }

  delete(watcher: Watcher): void {
    const { range } = watcher;
    const group = this.#find(range);
    if (!group?.watchers.delete(watcher)) return;
    this.#size--;
    if (group.watchers.size === 0) this.deleteGroups([group]);
  }

  /** Removes whole groups. The cost does not depend on the number of their watches. */
  deleteGroups(groups: readonly WatchGroup[]): void {
    const ranges: Interval[] = [];
    for (const group of groups) {
      const { range, watchers } = group;
      group.isIndexed = false;
      this.#size -= watchers.size;
      if (!isLookedUp(range)) ranges.push(range);
      else if (this.#keys.delete(binaryString(range.start))) this.#countLength(range.start, -1);
    }
    if (ranges.length * DELETE_COST > this.#ranges.size) {
      this.#ranges.deleteWhere((group) => !group.isIndexed);
    } else for (const range of ranges) this.#ranges.delete(range);
  }

  /** Visits each group whose range contains the key. */
  match(key: Bytes, visit: (group: WatchGroup) => void): void {
    const exact = this.#lengths.has(key.length) && this.#keys.get(binaryString(key));
    if (exact) visit(exact);
    this.#ranges.visit(key, visit);
  }

  *watchers(): Iterable<Watcher> {
    for (const groups of [this.#keys.values(), this.#ranges.toArray()]) {
      for (const { watchers } of groups) yield* watchers;
    }
  }

  #find(range: Interval): WatchGroup | undefined {
    return isLookedUp(range) ? this.#keys.get(binaryString(range.start)) : this.#ranges.get(range);
  }

  #create(range: Interval): WatchGroup {
    const group = {
      range,
      watchers: new Set<Watcher>(),
      isIndexed: true,
      firstUndeliveredRevision: undefined,
    };
    if (isLookedUp(range)) {
      this.#keys.set(binaryString(range.start), group);
      this.#countLength(range.start, 1);
    } else this.#ranges.add(group);
    return group;
  }

  #countLength({ length }: Bytes, change: number): void {
    const count = (this.#lengths.get(length) ?? 0) + change;
    if (count > 0) this.#lengths.set(length, count);
    else this.#lengths.delete(length);
  }
}
