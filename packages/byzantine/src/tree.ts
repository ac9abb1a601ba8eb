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

/** Leaves and inner nodes are hashed differently, so that one cannot be shown as the other. */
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

/** The proof of the last leaf consists of the complete subtrees before it. They merge like carries in binary counting. */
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

/** The way from the root down to a subtree, and the subtree itself. */
interface Way {
  readonly from: number;
  /** Whether each step goes to the left. The lowest one comes first. */
  readonly steps: readonly boolean[];
}

function wayToLeaf(index: number, size: number): Way {
  return way(index, size, (from, to) => to - from === 1);
}

/** The way to the largest subtree that ends with the last leaf of the earlier tree of size `old`. */
function wayToEnd(old: number, size: number): Way {
  return way(old - 1, size, (_, to) => to === old);
}

function way(leaf: number, size: number, isFound: (from: number, to: number) => boolean): Way {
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
  const { steps } = wayToLeaf(index, size);
  if (steps.length !== proof.length) return false;
  const found = steps.reduce((hash, isLeft, i) => join(hash, proof[i]!, isLeft), leaf);
  return equalBytes(found, root);
}

/** Whether the tree begins with all entries of the `old` one. */
export function isConsistent(old: TreeHead, tree: TreeHead, proof: readonly Bytes[]): boolean {
  if (old.size === 0)
    return proof.length === 0 && (tree.size > 0 || equalBytes(tree.root, old.root));
  if (old.size > tree.size) return false;
  const { from, steps } = wayToEnd(old.size, tree.size);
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
