/** Tests the Merkle trie and its proofs. */

import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import {
  hashTrie,
  listLeaves,
  lookUp,
  type Proof,
  readProof,
  type Trie,
  update,
  writeProof,
} from './trie.ts';

const INVALID = expect.objectContaining({ code: 'invalid-proof' });
const change = fc.tuple(fc.nat(24).map(String), fc.option(fc.string(), { freq: 2 }));
const batch = fc.uniqueArray(change, { selector: ([key]) => key });

test('a trie and its proofs behave like a Map, and its root depends only on its content', async () => {
  await fc.assert(
    fc.property(fc.array(batch, { minLength: 5 }), (batches) => {
      const model = new Map<string, string>();
      let trie: Trie = null;
      for (const updates of batches) {
        const keys = updates.map(([key]) => key);
        const proven = readProof(writeProof(trie, keys), hashTrie(trie));
        for (const [key, value] of updates) {
          expect(lookUp(proven, key)).toBe(model.get(key));
          if (value === null) model.delete(key);
          else model.set(key, value);
        }
        trie = update(trie, updates);
        expect(new Map(listLeaves(trie).map(({ key, value }) => [key, value]))).toEqual(model);
        expect(hashTrie(update(proven, updates))).toBe(hashTrie(trie));
        expect(hashTrie(update(null, [...model].sort()))).toBe(hashTrie(trie));
      }
    }),
  );
});

const trie = update(
  null,
  [...'abcdefgh'].map((key) => [key, 'paid']),
);

test("a key that a proof doesn't cover causes an error instead of being reported as absent", () => {
  const proven = readProof(writeProof(trie, ['a']), hashTrie(trie));
  expect(() => lookUp(proven, 'b')).toThrow(INVALID);
  expect(() => update(proven, [['b', null]])).toThrow(INVALID);
  expect(() => listLeaves(proven)).toThrow(INVALID);
});

test("rejects a proof that's altered, malformed, or nested too deeply", () => {
  const [bit, left, right] = writeProof(trie) as [number, Proof, Proof];
  const altered = JSON.parse(JSON.stringify([bit, left, right]).replace('paid', 'unpaid'));
  const deep = JSON.parse(`${'[0,"",'.repeat(20_000)}""${']'.repeat(20_000)}`);
  for (const proof of [
    altered,
    deep,
    [bit, right, left],
    [bit, left, null],
    left,
    null,
    undefined,
    {},
    1,
  ]) {
    expect(() => readProof(proof, hashTrie(trie))).toThrow(INVALID);
  }
});
