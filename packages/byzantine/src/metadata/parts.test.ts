/** Tests copying a trie in parts. */

import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { listChanges, listGaps, PartReceiver, readParts, writeParts } from './parts.ts';
import { hashTrie, listLeaves, type Trie, type Update, update } from './trie.ts';

const change = fc.tuple(fc.nat(200).map(String), fc.option(fc.constantFrom('x', 'y'), { freq: 3 }));
const batch = fc.uniqueArray(change, { selector: ([key]) => key, size: 'medium' });
const toMap = (trie: Trie) => new Map(listLeaves(trie).map(({ key, value }) => [key, value]));

function copy(
  source: Trie,
  older: Trie,
  receiver = new PartReceiver(),
): { trie: Trie; messages: string[] } {
  const messages: string[] = [];
  let trie = receiver.fill(hashTrie(source), [older]);
  while (listGaps(trie).length > 0 && messages.length < 1_000) {
    messages.push(JSON.stringify(writeParts(source, listGaps(trie))));
    trie = receiver.fill(hashTrie(source), [older], readParts(JSON.parse(messages.at(-1)!)));
  }
  return { trie, messages };
}

test('a trie can be copied in parts, whatever it contains', async () => {
  await fc.assert(
    fc.property(batch, batch, (first, second) => {
      const older = update(null, first);
      const newer = update(older, second);
      const [before, after] = [toMap(older), toMap(newer)];
      const { trie } = copy(newer, older);
      expect(toMap(trie)).toEqual(after);
      const changed = second.filter(([key]) => before.get(key) !== after.get(key));
      expect(listChanges(older, trie).sort()).toEqual(changed.toSorted());
    }),
  );
});

test("each message of a trie transfer fits in a witness's response", () => {
  const leaves = Array.from({ length: 2_000 }, (_, i): Update => [`${i}`.padEnd(500, '"'), 'x']);
  const older = update(null, leaves);
  const { trie, messages } = copy(older, null);
  expect(toMap(trie).size).toBe(2_000);
  expect(Math.max(...messages.map(({ length }) => length))).toBeLessThan(50_000);
  expect(copy(update(older, [['new', 'x']]), older).messages.join().length).toBeLessThan(30_000);
});

test('a trie transfer reuses the nodes that it already received if the root changes', () => {
  const build = (size: number, value: string) =>
    update(
      null,
      Array.from({ length: size }, (_, i): Update => [`${i}`, value]),
    );
  const [first, receiver] = [build(2_000, 'x'), new PartReceiver()];
  copy(first, null, receiver);
  const second = update(first, [['new', 'x']]);
  expect(listGaps(receiver.fill(hashTrie(second), []))).toEqual(['']);
  receiver.trim(null);
  expect(copy(second, null, receiver).messages.length).toBeLessThan(5);
  const other = build(25_000, 'y');
  receiver.fill(hashTrie(other), [], [other]);
  receiver.trim(second);
  expect(listGaps(receiver.fill(hashTrie(other), []))).toEqual(['']);
  expect(listGaps(receiver.fill(hashTrie(second), []))).toEqual([]);
}, 60_000);

test("a trie transfer ignores a subtree that doesn't have the expected hash", () => {
  const [certified, forged] = ['paid', 'unpaid'].map((value) =>
    update(null, [
      ['a', value],
      ['b', ''],
    ]),
  );
  const parts = readParts(writeParts(forged!, ['', '0', '1']));
  expect(listGaps(new PartReceiver().fill(hashTrie(certified!), [forged!], parts))).toEqual(['']);
});
