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
/**
 * How many levels of the trie one part covers. Deeper parts would mostly repeat nodes that the
 * receiver already has from an older trie.
 */
const PART_DEPTH = 5;
/**
 * We stop adding to a message at this size, which leaves room for one more leaf within the size
 * limit for a witness's response.
 */
const PARTS_BYTES = 32_768;
/** The approximate size of a serialized branch, including one child's hash. */
const BRANCH_BYTES = 54;
/**
 * A receiver can keep this many nodes, plus twice the size of the trie it's copying, before it
 * drops the nodes that belong to other tries.
 */
const SPARE_NODES = 50_000;

/**
 * Branches that are known to have no gaps, so that searches can skip what's already been copied.
 */
const whole = new WeakSet<object>();

/** Returns the paths of a trie's first gaps, up to `PATHS_MAX`. */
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

/**
 * Assembles a trie from parts. It keeps nodes by hash, so if the trie changes during a transfer,
 * only the new nodes have to be sent.
 */
export class PartReceiver {
  #nodes = new Map<string, Node>();
  #sizeMax = SPARE_NODES;

  /**
   * Builds as much as it can of the trie whose hash is `root`, and keeps any nodes from `parts`
   * that belong in it. It also reuses nodes from the `older` tries, which must not have gaps.
   */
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
    // `listGaps` is called for its side effect, which is to mark the older tries' branches as
    // whole.
    for (const one of older) listGaps(one);
    return fill(
      root,
      older.filter((one) => one !== null),
    );
  }

  /** If the receiver holds too many nodes, drops the ones that aren't part of `copy`. */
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

/** Returns the nodes in another trie that could match one side of a branch that splits on `bit`. */
function descend(node: Node, bit: number, side: number): Node[] {
  if (typeof node === 'string') return [];
  if ('key' in node || node.bit > bit) return [node];
  if (node.bit === bit) return [node.children[side]!];
  return node.children.flatMap((child) => descend(child, bit, side));
}

/** Returns a part for each requested path until the message is full. Invalid paths are ignored. */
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

/** Parses the parts in a message. Throws `invalid-proof` if one is malformed. */
export function readParts(given: unknown): Node[] {
  return Array.isArray(given) ? given.map((part) => readNode(part)) : [];
}

/**
 * Returns the updates that turn `from` into `to`, skipping the subtrees they share. Neither trie
 * may have gaps.
 */
export function listChanges(from: Trie, to: Trie): Update[] {
  const deleted = listOwnLeaves(from, to).filter(([key]) => lookUp(to, key) === undefined);
  const written = listOwnLeaves(to, from).filter(([key, value]) => lookUp(from, key) !== value);
  return [...written, ...deleted.map(([key]): Update => [key, null])];
}

/** Returns every leaf of `trie` that isn't in `other`. It may also return a few that are. */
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
