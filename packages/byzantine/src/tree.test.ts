/** Tests the Merkle tree against RFC 6962. */

import { expect, test } from 'vitest';
import { type Bytes, toHex } from '../../holdfast/src/base/bytes.ts';
import { consistencyProof, inclusionProof } from '../test/merkle-tree.ts';
import {
  appendLeaf,
  EMPTY_TREE,
  hashLeaf,
  isConsistent,
  isIncluded,
  type LastLeaf,
  type TreeHead,
} from './tree.ts';

/** The standard test vectors for implementations of RFC 6962. */
const ENTRIES = [
  ...['', '00', '10', '2021', '3031', '40414243', '5051525354555657'],
  '606162636465666768696a6b6c6d6e6f',
].map((hex) => Buffer.from(hex, 'hex'));
const ROOTS = [
  'e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855',
  '6e340b9cffb37a989ca544e6bb780a2c78901d3fb33738768511a30617afa01d',
  'fac54203e7cc696cf0dfcb42c92a1d9dbaf70ad9e621f4bd8d98662f00e3c125',
  'aeb6bcfe274b70a14fb067a5e5578264db0fa9b51af5e0ba159158f329e06e77',
  'd37ee418976dd95753c1c73862b9398fa2a2cf9b4ff0fdfe8b30cd95209614b7',
  '4e3bbb1f7b478dcfe71fb631631519a3bca12c9aefca1612bfce4c13a86264d4',
  '76e67dadbcdf1e10e1b74ddc608abd2f98dfb16fbce75277b5232a127f2087ef',
  'ddb89be403809e325750d3d263cd78929c2942b7942a34b77e122c9594a74c8c',
  '5dc9da79a70659a9ad559cb701ded9a2ab9d823aad2f4960cfe370eff4604328',
];

function headsOf(entries: readonly Bytes[]): TreeHead[] {
  const heads = [EMPTY_TREE];
  let last: LastLeaf | undefined;
  for (const entry of entries) {
    const next = appendLeaf(last, hashLeaf(entry));
    last = next.last;
    heads.push(next.tree);
  }
  return heads;
}

test('root hashes match the RFC 6962 test vectors', () => {
  const heads = headsOf(ENTRIES);
  expect(heads.map(({ root }) => toHex(root))).toEqual(ROOTS);
});

test('inclusion and consistency proofs verify, and fail if a hash, index, or length is changed', () => {
  const entries = Array.from({ length: 21 }, (_, i) => Uint8Array.of(i));
  const heads = headsOf(entries);
  const leaves = entries.map(hashLeaf);
  const other = hashLeaf('other');
  for (const head of heads) {
    for (let i = 0; i < head.size; i++) {
      const leaf = hashLeaf(entries[i]!);
      const proof = inclusionProof(i, head.size, leaves);
      expect(isIncluded(leaf, i, head, proof)).toBe(true);
      expect(isIncluded(other, i, head, proof)).toBe(false);
      expect(isIncluded(leaf, i + 1, head, proof)).toBe(false);
      expect(isIncluded(leaf, i, head, [...proof, other])).toBe(false);
      if (proof.length > 0) expect(isIncluded(leaf, i, head, proof.slice(1))).toBe(false);
    }
    for (const old of heads.slice(0, head.size + 1)) {
      const proof = consistencyProof(old.size, head.size, leaves);
      expect(isConsistent(old, head, proof)).toBe(true);
      expect(isConsistent(old, head, [...proof, other])).toBe(false);
      if (old.size === 0) continue;
      expect(isConsistent({ ...old, root: other }, head, proof)).toBe(false);
      expect(isConsistent(old, { ...head, root: other }, proof)).toBe(false);
      if (proof.length > 0) expect(isConsistent(old, head, proof.slice(1))).toBe(false);
    }
  }
});
