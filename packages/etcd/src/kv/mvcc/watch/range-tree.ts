/**
 * An interval tree, which finds the ranges that contain a key without checking every range.
 *
 * It's a weight-balanced search tree ordered by range start and end. Each node also stores the
 * highest end in its subtree, so a search can skip subtrees that end before the key. Nodes are
 * immutable, which makes it safe to add and remove ranges during a search.
 */
import { type Bytes, compareBytes } from 'holdfast/internal';
import type { Interval } from '../../model/range.ts';

export interface Ranged {
  readonly range: Interval;
}

type Tree<T> = Node<T> | undefined;

interface Node<T> {
  readonly item: T;
  readonly left: Tree<T>;
  readonly right: Tree<T>;
  readonly size: number;
  /** `undefined` if a range of the subtree has no end. */
  readonly latestEnd: Bytes | undefined;
}

/** A subtree may have this many times the size of its sibling (as in `Data.Map` of Haskell). */
const WEIGHT_RATIO = 3;
/** From this ratio on, a single rotation would not restore the balance. */
const INNER_RATIO = 2;

export class RangeTree<T extends Ranged> {
  #root: Tree<T>;

  get(range: Interval): T | undefined {
    let node = this.#root;
    while (node) {
      const order = compare(range, node.item.range);
      if (order === 0) return node.item;
      node = order < 0 ? node.left : node.right;
    }
    return undefined;
  }

  /** No other item may have the same range. */
  add(item: T): void {
    this.#root = insert(this.#root, item);
  }

  delete(range: Interval): void {
    this.#root = remove(this.#root, range);
  }

  /** Removes the items for which `isGone` holds. For many of them this is much faster than `delete`. */
  deleteWhere(isGone: (item: T) => boolean): void {
    const kept = this.toArray().filter((item) => !isGone(item));
    this.#root = build(kept, 0, kept.length);
  }

  get size(): number {
    return sizeOf(this.#root);
  }

  /** Visits the items whose range contains the key. */
  visit(key: Bytes, visit: (item: T) => void): void {
    visitContaining(this.#root, key, visit);
  }

  /** All items, in order. */
  toArray(): T[] {
    const items: T[] = [];
    collect(this.#root, items);
    return items;
  }
}

function compare(a: Interval, b: Interval): number {
  return compareBytes(a.start, b.start) || compareEnds(a.end, b.end);
}

function compareEnds(a: Bytes | undefined, b: Bytes | undefined): number {
  if (a && b) return compareBytes(a, b);
  return a ? -1 : b ? 1 : 0;
}

function sizeOf(tree: Tree<unknown>): number {
  return tree?.size ?? 0;
}

function join<T extends Ranged>(left: Tree<T>, item: T, right: Tree<T>): Node<T> {
  let latestEnd = item.range.end;
  if (left && compareEnds(left.latestEnd, latestEnd) > 0) latestEnd = left.latestEnd;
  if (right && compareEnds(right.latestEnd, latestEnd) > 0) latestEnd = right.latestEnd;
  return { item, left, right, size: sizeOf(left) + 1 + sizeOf(right), latestEnd };
}

/** Joins two subtrees, and restores the balance after one of them has gained or lost an item. */
function balance<T extends Ranged>(left: Tree<T>, item: T, right: Tree<T>): Node<T> {
  const [leftSize, rightSize] = [sizeOf(left), sizeOf(right)];
  if (leftSize + rightSize > 1) {
    if (rightSize > WEIGHT_RATIO * leftSize) return rotateLeft(left, item, right!);
    if (leftSize > WEIGHT_RATIO * rightSize) return rotateRight(left!, item, right);
  }
  return join(left, item, right);
}

function rotateLeft<T extends Ranged>(left: Tree<T>, item: T, right: Node<T>): Node<T> {
  const { left: inner, right: outer } = right;
  if (!inner || inner.size < INNER_RATIO * sizeOf(outer)) {
    return join(join(left, item, inner), right.item, outer);
  }
  return join(join(left, item, inner.left), inner.item, join(inner.right, right.item, outer));
}

function rotateRight<T extends Ranged>(left: Node<T>, item: T, right: Tree<T>): Node<T> {
  const { left: outer, right: inner } = left;
  if (!inner || inner.size < INNER_RATIO * sizeOf(outer)) {
    return join(outer, left.item, join(inner, item, right));
  }
  return join(join(outer, left.item, inner.left), inner.item, join(inner.right, item, right));
}

function insert<T extends Ranged>(tree: Tree<T>, item: T): Node<T> {
  if (!tree) return join(undefined, item, undefined);
  const { left, right } = tree;
  return compare(item.range, tree.item.range) < 0
    ? balance(insert(left, item), tree.item, right)
    : balance(left, tree.item, insert(right, item));
}

function remove<T extends Ranged>(tree: Tree<T>, range: Interval): Tree<T> {
  if (!tree) return undefined;
  const { item, left, right } = tree;
  const order = compare(range, item.range);
  if (order < 0) return balance(remove(left, range), item, right);
  if (order > 0) return balance(left, item, remove(right, range));
  if (!left || !right) return left ?? right;
  let next = right;
  while (next.left) next = next.left;
  return balance(left, next.item, remove(right, next.item.range));
}

function visitContaining<T extends Ranged>(
  tree: Tree<T>,
  key: Bytes,
  visit: (item: T) => void,
): void {
  if (!tree || compareEnds(tree.latestEnd, key) <= 0) return;
  visitContaining(tree.left, key, visit);
  const { start, end } = tree.item.range;
  if (compareBytes(start, key) > 0) return;
  if (compareEnds(end, key) > 0) visit(tree.item);
  visitContaining(tree.right, key, visit);
}

function collect<T>(tree: Tree<T>, items: T[]): void {
  if (!tree) return;
  collect(tree.left, items);
  items.push(tree.item);
  collect(tree.right, items);
}

function build<T extends Ranged>(sorted: readonly T[], from: number, to: number): Tree<T> {
  if (from === to) return undefined;
  const middle = (from + to) >>> 1;
  return join(build(sorted, from, middle), sorted[middle]!, build(sorted, middle + 1, to));
}
