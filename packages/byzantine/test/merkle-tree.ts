/** Roots and proofs over the first `size` leaves, as RFC 6962 defines them in section 2.1. */
import type { Bytes } from '../../holdfast/src/base/bytes.ts';
import { EMPTY_TREE, hashNode, split } from '../src/tree.ts';

export function rootHash(size: number, leaves: readonly Bytes[]): Bytes {
  if (size <= 1) return size === 0 ? EMPTY_TREE.root : leaves[0]!;
  const k = split(size);
  return hashNode(rootHash(k, leaves), rootHash(size - k, leaves.slice(k)));
}

export function inclusionProof(index: number, size: number, leaves: readonly Bytes[]): Bytes[] {
  if (size === 1) return [];
  const k = split(size);
  return index < k
    ? [...inclusionProof(index, k, leaves), rootHash(size - k, leaves.slice(k))]
    : [...inclusionProof(index - k, size - k, leaves.slice(k)), rootHash(k, leaves)];
}

export function consistencyProof(old: number, size: number, leaves: readonly Bytes[]): Bytes[] {
  const prove = (m: number, n: number, rest: readonly Bytes[]): Bytes[] => {
    if (m === n) return m === old ? [] : [rootHash(n, rest)];
    const k = split(n);
    return m <= k
      ? [...prove(m, k, rest), rootHash(n - k, rest.slice(k))]
      : [...prove(m - k, n - k, rest.slice(k)), rootHash(k, rest)];
  };
  return old === 0 ? [] : prove(old, size, leaves);
}
