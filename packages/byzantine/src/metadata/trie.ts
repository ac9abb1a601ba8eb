/**
 * An immutable Merkle trie. A key's SHA-256 hash determines its position, so a given root can only
 * prove one value for each key.
 *
 * Each branch records the first bit where the positions below it differ. With a = 001…, b = 011…,
 * and c = 1…, the trie is `[0, [1, a, b], c]`. A proof is the same trie with the irrelevant
 * subtrees replaced by their hashes. For example, `[0, [1, a, HASH], HASH]` proves a's value. It
 * also proves that d = 000… is absent, because d's path ends at a.
 */
import { createHash } from 'node:crypto';
import { HoldfastError } from 'holdfast';

const BITS = 256;

interface Leaf {
  readonly key: string;
  readonly value: string;
  hash?: string;
}

interface Branch {
  readonly bit: number;
  readonly children: readonly Node[];
  hash?: string;
}

/**
 * A node in a trie. A string is the hash of a subtree that a proof omits, and any function that
 * needs that subtree throws `invalid-proof`.
 */
export type Node = Leaf | Branch | string;
export type Trie = Node | null;
/** A new value for a key, or `null` to delete the key. */
export type Update = readonly [key: string, value: string | null];
export type Proof = null | string | readonly [string, string] | readonly [number, Proof, Proof];

export function hashJson(value: unknown): string {
  return createHash('sha256').update(JSON.stringify(value)).digest('base64url');
}

export function hashTrie(trie: Trie): string {
  if (trie === null) return hashJson(null);
  if (typeof trie === 'string') return trie;
  trie.hash ??= hashJson(
    'key' in trie ? [trie.key, trie.value] : [trie.bit, ...trie.children.map(hashTrie)],
  );
  return trie.hash;
}

export function lookUp(trie: Trie, key: string): string | undefined {
  const leaf = trie === null ? undefined : findLeaf(trie, placeOf(key));
  return leaf?.key === key ? leaf.value : undefined;
}

export function listLeaves(trie: Trie): Leaf[] {
  if (trie === null) return [];
  const node = expand(trie);
  return 'key' in node ? [node] : node.children.flatMap(listLeaves);
}

/**
 * Returns a new trie with `updates` applied. Each key may only appear once. `trie` doesn't have to
 * be complete, because a proof that covers those keys is enough to compute the new root.
 */
export function update(trie: Trie, updates: readonly Update[]): Trie {
  // Apply deletions last. Removing a leaf can redirect a new key's path into a subtree that the
  // proof omits.
  const deleted = updates.filter(
    ([key, value]) => value === null && lookUp(trie, key) !== undefined,
  );
  let result = trie;
  for (const [key, value] of updates) if (value !== null) result = insert(result, { key, value });
  for (const [key] of deleted) result = remove(result!, placeOf(key));
  return result;
}

function insert(trie: Trie, leaf: Leaf): Node {
  if (trie === null) return leaf;
  const place = placeOf(leaf.key);
  const nearest = placeOf(findLeaf(trie, place).key);
  let bit = 0;
  while (bit < BITS && bitAt(place, bit) === bitAt(nearest, bit)) bit++;
  const descend = (node: Leaf | Branch): Node => {
    if ('bit' in node && node.bit < bit) {
      const side = bitAt(place, node.bit);
      return {
        bit: node.bit,
        children: node.children.with(side, descend(expand(node.children[side]!))),
      };
    }
    return bit === BITS ? leaf : { bit, children: bitAt(place, bit) ? [node, leaf] : [leaf, node] };
  };
  return descend(expand(trie));
}

function remove(trie: Node, place: Buffer): Trie {
  const node = expand(trie);
  if ('key' in node) return null;
  const { bit, children } = node;
  const side = bitAt(place, bit);
  const rest = remove(children[side]!, place);
  return rest === null ? children[1 - side]! : { bit, children: children.with(side, rest) };
}

/** Returns a proof that covers `keys`, or the entire trie if you omit them. */
export function writeProof(trie: Trie, keys?: readonly string[]): Proof {
  const write = (part: Node, places: readonly Buffer[] | undefined): Proof => {
    if (places?.length === 0) return hashTrie(part);
    const node = expand(part);
    if ('key' in node) return [node.key, node.value];
    const below = (side: number) => places?.filter((place) => bitAt(place, node.bit) === side);
    return [node.bit, write(node.children[0]!, below(0)), write(node.children[1]!, below(1))];
  };
  return trie === null ? null : write(trie, keys?.map(placeOf));
}

/** Parses a proof into a partial trie. Throws `invalid-proof` if its hash isn't `root`. */
export function readProof(proof: unknown, root: string): Trie {
  const trie = proof === null ? null : readNode(proof);
  if (hashTrie(trie) === root) return trie;
  throw new HoldfastError('invalid-proof', "The proof doesn't match the certified root.");
}

/** Parses a node without checking its hash. Throws `invalid-proof` if it's malformed. */
export function readNode(proof: unknown, parentBit = -1): Node {
  if (typeof proof === 'string') return proof;
  const [first, second, third] = Array.isArray(proof) ? proof : [];
  if (typeof first === 'string' && typeof second === 'string') return { key: first, value: second };
  // Each branch must split on a later bit than its parent, which limits how deep a proof can nest.
  if (Number.isInteger(first) && first > parentBit && first < BITS) {
    return { bit: first, children: [readNode(second, first), readNode(third, first)] };
  }
  throw new HoldfastError('invalid-proof', 'The proof is malformed.');
}

function findLeaf(trie: Node, place: Buffer): Leaf {
  const node = expand(trie);
  return 'key' in node ? node : findLeaf(node.children[bitAt(place, node.bit)]!, place);
}

function expand(node: Node): Leaf | Branch {
  if (typeof node !== 'string') return node;
  throw new HoldfastError('invalid-proof', "The proof doesn't cover the requested entry.");
}

function placeOf(key: string): Buffer {
  return createHash('sha256').update(key).digest();
}

function bitAt(place: Buffer, bit: number): number {
  return (place[bit >> 3]! >> (7 - (bit & 7))) & 1;
}
