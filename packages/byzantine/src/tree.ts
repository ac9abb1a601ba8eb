/**
 * The Merkle tree from RFC 6962, section 2.1. Its root commits to a list of entries, and short
 * proofs show that an entry is in the list or that one list extends another.
 */
import { createHash } from 'node:crypto';
import { type Bytes, equalBytes } from 'holdfast/internal';

export const HASH_BYTES = 32;

/** The last leaf of a tree, with its inclusion proof. */
export interface LastLeaf {
  readonly leaf: Bytes;
  readonly index: number;
  readonly hashes: readonly Bytes[];
}

export interface TreeHead {
  readonly size: number;
  readonly root: Bytes;
}

export const EMPTY_TREE: TreeHead = { size: 0, root: createHash('sha256').digest() };

/**
 * Hashes a log entry. Leaves and inner nodes use different prefixes, so neither can pass for the
 * other.
 */
export function hashLeaf(entry: Bytes | string): Bytes {
  return createHash('sha256').update(Uint8Array.of(0)).update(entry).digest();
}

export function hashNode(left: Bytes, right: Bytes): Bytes {
  return createHash('sha256').update(Uint8Array.of(1)).update(left).update(right).digest();
}

/** The largest power of two below `count`. */
export function split(count: number): number {
  let size = 1;
  while (size * 2 < count) size *= 2;
  return size;
}

/**
 * Appends a leaf to a tree, using only the previous leaf and its proof. The last leaf's proof lists
 * the complete subtrees to its left, and subtrees of equal size merge the way carries do in binary
 * addition.
 */
export function appendLeaf(
  previous: LastLeaf | undefined,
  leaf: Bytes,
): { last: LastLeaf; tree: TreeHead } {
  const hashes = previous ? [previous.leaf, ...previous.hashes] : [];
  const index = previous ? previous.index + 1 : 0;
  for (let count = index; count > 0 && count % 2 === 0; count /= 2)
    hashes.splice(0, 2, hashNode(hashes[1]!, hashes[0]!));
  const root = hashes.reduce((right, left) => hashNode(left, right), leaf);
  return { last: { leaf, index, hashes }, tree: { size: index + 1, root } };
}

/** The path from the root to a subtree. `from` is the index of the subtree's first leaf. */
interface TreePath {
  readonly from: number;
  /** Whether each step goes left, ordered from the subtree up to the root. */
  readonly steps: readonly boolean[];
}

function pathToLeaf(index: number, size: number): TreePath {
  return findPath(index, size, (from, to) => to - from === 1);
}

/** Returns the path to the largest subtree whose last leaf is leaf number `old - 1`. */
function pathToEnd(old: number, size: number): TreePath {
  return findPath(old - 1, size, (_, to) => to === old);
}

function findPath(
  leaf: number,
  size: number,
  isFound: (from: number, to: number) => boolean,
): TreePath {
  const steps: boolean[] = [];
  let [from, to] = [0, size];
  while (!isFound(from, to)) {
    const middle = from + split(to - from);
    const isLeft = leaf < middle;
    steps.push(isLeft);
    if (isLeft) to = middle;
    else from = middle;
  }
  return { from, steps: steps.reverse() };
}

export function isIncluded(
  leaf: Bytes,
  index: number,
  { size, root }: TreeHead,
  proof: readonly Bytes[],
): boolean {
  if (!(index >= 0 && index < size)) return false;
  const { steps } = pathToLeaf(index, size);
  if (steps.length !== proof.length) return false;
  const found = steps.reduce((hash, isLeft, i) => join(hash, proof[i]!, isLeft), leaf);
  return equalBytes(found, root);
}

/** Returns whether `proof` shows that `tree` starts with all the entries in `old`. */
export function isConsistent(old: TreeHead, tree: TreeHead, proof: readonly Bytes[]): boolean {
  if (old.size === 0)
    return proof.length === 0 && (tree.size > 0 || equalBytes(tree.root, old.root));
  if (old.size > tree.size) return false;
  const { from, steps } = pathToEnd(old.size, tree.size);
  const [first, ...siblings] = from === 0 ? [old.root, ...proof] : proof;
  if (!first || siblings.length !== steps.length) return false;
  let [before, after] = [first, first];
  for (const [i, isLeft] of steps.entries()) {
    // Siblings on the right were added later, so they are not part of the earlier root.
    if (!isLeft) before = join(before, siblings[i]!, isLeft);
    after = join(after, siblings[i]!, isLeft);
  }
  return equalBytes(before, old.root) && equalBytes(after, tree.root);
}

function join(hash: Bytes, sibling: Bytes, isLeft: boolean): Bytes {
  return isLeft ? hashNode(hash, sibling) : hashNode(sibling, hash);
}
