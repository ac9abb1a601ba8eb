/**
 * The Merkle tree of RFC 6962, section 2.1: its root covers a list of entries, and short proofs show that an entry is
 * in the list, or that one list continues another.
 */
import { createHash } from 'node:crypto';
import { type Bytes, equalBytes } from '../base/bytes.ts';

export const HASH_BYTES = 32;

/** Returns the hash of the complete subtree over the entries from `index · 2^level` to `(index + 1) · 2^level`. */
export type ReadNode = (level: number, index: number) => Bytes | Promise<Bytes>;

/** A node is stored as soon as all entries below it exist. */
export interface TreeNode {
  readonly level: number;
  readonly index: number;
  readonly hash: Bytes;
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

function hashNode(left: Bytes, right: Bytes): Bytes {
  return createHash('sha256').update(Uint8Array.of(1)).update(left).update(right).digest();
}

/** The largest power of two below `count`. */
function split(count: number): number {
  let size = 1;
  while (size * 2 < count) size *= 2;
  return size;
}

/** The nodes that become complete with the leaf at `index`, the leaf itself first. */
export async function completedNodes(
  index: number,
  leaf: Bytes,
  read: ReadNode,
): Promise<TreeNode[]> {
  const nodes: TreeNode[] = [{ level: 0, index, hash: leaf }];
  for (let node = nodes[0]!; node.index % 2 === 1; nodes.push(node)) {
    const hash = hashNode(await read(node.level, node.index - 1), node.hash);
    node = { level: node.level + 1, index: (node.index - 1) / 2, hash };
  }
  return nodes;
}

/** A tree in memory. */
export async function treeOf(
  leaves: readonly Bytes[],
): Promise<{ readonly head: TreeHead; readonly read: ReadNode }> {
  const nodes = new Map<string, Bytes>();
  const read: ReadNode = (level, index) => nodes.get(`${level}/${index}`)!;
  for (const [i, leaf] of leaves.entries()) {
    for (const { level, index, hash } of await completedNodes(i, leaf, read)) {
      nodes.set(`${level}/${index}`, hash);
    }
  }
  return { head: { size: leaves.length, root: await rootHash(leaves.length, read) }, read };
}

export async function rootHash(size: number, read: ReadNode): Promise<Bytes> {
  return size === 0 ? EMPTY_TREE.root : await hashRange(0, size, read);
}

/** The root over the entries from `from` to `to`, a range that occurs in a tree. */
async function hashRange(from: number, to: number, read: ReadNode): Promise<Bytes> {
  const count = to - from;
  const left = split(count);
  if (count === 1 || left * 2 === count) return await read(Math.log2(count), from / count);
  return hashNode(await hashRange(from, from + left, read), await hashRange(from + left, to, read));
}

/** The way from the root down to a subtree, and the subtree itself. */
interface Way {
  readonly from: number;
  readonly to: number;
  /** The lowest one first. */
  readonly steps: readonly {
    /** Whether the way goes to the left, and the sibling is on the right. */
    readonly isLeft: boolean;
    readonly sibling: readonly [from: number, to: number];
  }[];
}

function wayToLeaf(index: number, size: number): Way {
  return way(index, size, (from, to) => to - from === 1);
}

/** The way to the largest subtree that ends with the last leaf of the earlier tree of size `old`. */
function wayToEnd(old: number, size: number): Way {
  return way(old - 1, size, (_, to) => to === old);
}

function way(leaf: number, size: number, isFound: (from: number, to: number) => boolean): Way {
  const steps: Way['steps'][number][] = [];
  let [from, to] = [0, size];
  while (!isFound(from, to)) {
    const middle = from + split(to - from);
    const isLeft = leaf < middle;
    steps.push({ isLeft, sibling: isLeft ? [middle, to] : [from, middle] });
    if (isLeft) to = middle;
    else from = middle;
  }
  return { from, to, steps: steps.reverse() };
}

/** Shows that the tree has an entry at `index`. */
export async function inclusionProof(
  index: number,
  size: number,
  read: ReadNode,
): Promise<Bytes[]> {
  return await hashSiblings(wayToLeaf(index, size), read);
}

/** Shows that the tree begins with the entries of the earlier one of size `old`. */
export async function consistencyProof(
  old: number,
  size: number,
  read: ReadNode,
): Promise<Bytes[]> {
  if (old === 0) return [];
  const end = wayToEnd(old, size);
  const siblings = await hashSiblings(end, read);
  // If the earlier tree is a complete subtree, the proof omits its root, which the verifier already knows.
  return end.from === 0 ? siblings : [await hashRange(end.from, end.to, read), ...siblings];
}

async function hashSiblings({ steps }: Way, read: ReadNode): Promise<Bytes[]> {
  return await Promise.all(steps.map(({ sibling: [from, to] }) => hashRange(from, to, read)));
}

/** The root of a tree of this size that has the leaf at `index`; `undefined` if the proof has the wrong length. */
export function rootFromProof(
  leaf: Bytes,
  { index, size }: { readonly index: number; readonly size: number },
  proof: readonly Bytes[],
): Bytes | undefined {
  if (!(index >= 0 && index < size)) return undefined;
  const { steps } = wayToLeaf(index, size);
  if (steps.length !== proof.length) return undefined;
  return steps.reduce((hash, { isLeft }, i) => join(hash, proof[i]!, isLeft), leaf);
}

export function isIncluded(
  leaf: Bytes,
  index: number,
  { size, root }: TreeHead,
  proof: readonly Bytes[],
): boolean {
  const found = rootFromProof(leaf, { index, size }, proof);
  return found !== undefined && equalBytes(found, root);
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
  for (const [i, { isLeft }] of steps.entries()) {
    // Siblings on the right were added later, so they are not part of the earlier root.
    if (!isLeft) before = join(before, siblings[i]!, isLeft);
    after = join(after, siblings[i]!, isLeft);
  }
  return equalBytes(before, old.root) && equalBytes(after, tree.root);
}

function join(hash: Bytes, sibling: Bytes, isLeft: boolean): Bytes {
  return isLeft ? hashNode(hash, sibling) : hashNode(sibling, hash);
}
