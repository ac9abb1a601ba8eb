/**
 * Copies a trie in parts. The receiver starts with only the root hash. A hash whose node is missing
 * is called a *gap*, and the receiver fills each gap with a matching node from an older trie or a
 * received part. Because the hash has to match, a sender can't inject false data.
 *
 * A gap's path lists the branch sides that lead to it. In `[0, [1, a, HASH], c]`, the gap's path is
 * `01`.
 */
import {
  hashTrie,
  lookUp,
  type Node,
  type Proof,
  readNode,
  type Trie,
  type Update,
} from './trie.ts';

const PATHS_MAX = 128;
/** A deeper part would mostly repeat what a receiver with an older trie has. */
const PART_DEPTH = 5;
/** The parts of one message end after this size, which leaves room for one more leaf in the answer of a witness. */
const PARTS_BYTES = 32_768;
/** A branch with the hash of one child. */
const BRANCH_BYTES = 54;
/** A receiver may keep this many nodes, and twice those of its copy, before it drops the nodes of other tries. */
const SPARE_NODES = 50_000;

/** The branches that are known to have no gap. With it, a search skips what has been copied. */
const whole = new WeakSet<object>();

/** Returns the paths of the first gaps. */
export function listGaps(trie: Trie): string[] {
  const paths: string[] = [];
  const search = (node: Node, path: string): void => {
    if (typeof node === 'string') paths.push(path);
    else if ('bit' in node && !whole.has(node)) {
      const before = paths.length;
      for (const [side, child] of node.children.entries())
        if (paths.length < PATHS_MAX) search(child, path + side);
      if (paths.length === before) whole.add(node);
    }
  };
  if (trie !== null) search(trie, '');
  return paths;
}

/** Keeps nodes by their hash. So a trie that changes while it is copied needs only its new nodes. */
export class PartReceiver {
  #nodes = new Map<string, Node>();
  #sizeMax = SPARE_NODES;

  /** Returns what is known of the trie of `root`, and keeps the nodes of `parts` that belong to it. `older` has no gaps. */
  fill(root: string, older: readonly Trie[], parts: readonly Trie[] = []): Trie {
    if (root === hashTrie(null)) return null;
    const offered = indexNodes(parts);
    const fill = (hash: string, near: readonly Node[]): Node => {
      const shared = near.find((one) => hashTrie(one) === hash);
      if (shared) return shared;
      let node = this.#nodes.get(hash) ?? offered.get(hash) ?? hash;
      if (typeof node === 'string') return node;
      if ('bit' in node && !whole.has(node)) {
        const { bit } = node;
        const below = (side: number) => near.flatMap((one) => descend(one, bit, side));
        const children = node.children.map((child, side) => fill(hashTrie(child), below(side)));
        node = { bit, children, hash };
        if (children.every(isWhole)) whole.add(node);
      }
      this.#nodes.set(hash, node);
      return node;
    };
    // The search marks the branches of older tries as whole.
    for (const one of older) listGaps(one);
    return fill(
      root,
      older.filter((one) => one !== null),
    );
  }

  /** Keeps only the nodes of `copy` if there are too many others. */
  trim(copy: Trie): void {
    if (this.#nodes.size <= this.#sizeMax) return;
    this.#nodes = indexNodes([copy]);
    this.#sizeMax = 2 * this.#nodes.size + SPARE_NODES;
  }
}

function isWhole(node: Node): boolean {
  return typeof node !== 'string' && ('key' in node || whole.has(node));
}

function indexNodes(tries: readonly Trie[]): Map<string, Node> {
  const nodes = new Map<string, Node>();
  const add = (node: Trie): void => {
    if (node === null || typeof node === 'string') return;
    nodes.set(hashTrie(node), node);
    if ('bit' in node) node.children.forEach(add);
  };
  tries.forEach(add);
  return nodes;
}

/** The nodes of another trie that may be at one side of a branch with this bit. */
function descend(node: Node, bit: number, side: number): Node[] {
  if (typeof node === 'string') return [];
  if ('key' in node || node.bit > bit) return [node];
  if (node.bit === bit) return [node.children[side]!];
  return node.children.flatMap((child) => descend(child, bit, side));
}

/** Returns a part for each of the first paths. Ignores what is not a path of this trie. */
export function writeParts(trie: Trie, paths: unknown): Proof[] {
  let leftBytes = PARTS_BYTES;
  const write = (node: Node, depth: number): Proof => {
    if (typeof node === 'string' || depth === 0 || leftBytes <= 0) return hashTrie(node);
    leftBytes -= BRANCH_BYTES;
    if ('bit' in node)
      return [node.bit, write(node.children[0]!, depth - 1), write(node.children[1]!, depth - 1)];
    leftBytes -= Buffer.byteLength(JSON.stringify([node.key, node.value]));
    return [node.key, node.value];
  };
  return (Array.isArray(paths) ? paths.slice(0, PATHS_MAX) : []).flatMap((path) => {
    const node = leftBytes > 0 && findNode(trie, path);
    return node ? [write(node, PART_DEPTH)] : [];
  });
}

function findNode(trie: Trie, path: unknown): Trie {
  if (typeof path !== 'string' || !/^[01]*$/.test(path)) return null;
  let node = trie;
  for (const side of path) {
    if (node === null || typeof node === 'string' || 'key' in node) return null;
    node = node.children[Number(side)]!;
  }
  return node;
}

/** Errors: `invalid-proof`. */
export function readParts(given: unknown): Node[] {
  return Array.isArray(given) ? given.map((part) => readNode(part)) : [];
}

/** Returns the updates that turn one trie without gaps into another. It skips the nodes that they share. */
export function listChanges(from: Trie, to: Trie): Update[] {
  const deleted = listOwnLeaves(from, to).filter(([key]) => lookUp(to, key) === undefined);
  const written = listOwnLeaves(to, from).filter(([key, value]) => lookUp(from, key) !== value);
  return [...written, ...deleted.map(([key]): Update => [key, null])];
}

/** Includes every leaf that `other` lacks, and a few more. */
function listOwnLeaves(trie: Trie, other: Trie): Update[] {
  const list = (node: Node, near: readonly Node[]): Update[] => {
    if (typeof node === 'string' || near.some((one) => hashTrie(one) === hashTrie(node))) return [];
    if ('key' in node) return [[node.key, node.value]];
    return node.children.flatMap((child, side) =>
      list(
        child,
        near.flatMap((one) => descend(one, node.bit, side)),
      ),
    );
  };
  return trie === null ? [] : list(trie, other === null ? [] : [other]);
}
