/** Tests how the record heap allocates and reuses memory. */

import { expect, test } from 'vitest';
import { type Bytes, text, utf8 } from '../../base/bytes.ts';
import { addToList, CHUNK_BYTES, RecordHeap, type RecordList } from './record-heap.ts';

/** A record with an empty key and an empty value. */
const EMPTY_RECORD: Bytes = new Uint8Array(8);

test("a record isn't overwritten after a chunk's memory has been reused 2^21 times", () => {
  const heap = new RecordHeap();
  const remove = (_firstByte: number, [address]: number[]): void => heap.remove(address!);
  for (let i = 0; i < 2 ** 21; i++) heap.appendChunk(EMPTY_RECORD, remove);
  const first = heap.add(utf8('a'), utf8(''));
  const second = heap.add(utf8('b'), utf8(''));
  heap.remove(second);
  heap.add(utf8('c'), utf8(''));
  expect(text(heap.key(first))).toBe('a');
});

test('removed records are kept until the oldest open snapshot is released', () => {
  const heap = new RecordHeap();
  const oldest = heap.pin();
  const bytes = heap.bytesAt(heap.add(utf8('k'), utf8('v')));
  const removed: number[] = [];
  for (let commit = 0; commit < 5_000; commit++) {
    const before = heap.pin();
    removed.push(heap.add(utf8('k'), utf8('v')));
    heap.remove(removed.at(-1)!);
    heap.release(before);
  }
  expect(oldest.removed.lists.flat()).toEqual(removed);
  expect(oldest.removed.lists.length).toBeLessThan(10);
  expect(heap.usedBytes).toBe(5_001 * bytes);
  heap.release(oldest);
  expect(heap.usedBytes).toBe(bytes);
});

test('`removeAll` frees whole lists of records without copying them', () => {
  const heap = new RecordHeap();
  const pin = heap.pin();
  const added: RecordList = { lists: [], bytes: 0 };
  for (let i = 0; i < 10_000; i++) {
    const address = heap.add(utf8('k'), utf8('v'));
    addToList(added, address, heap.bytesAt(address));
  }
  heap.removeAll(added);
  expect(pin.removed.lists[0]).toBe(added.lists[0]);
  heap.release(pin);
  expect(heap.usedBytes).toBe(0);
});

test('a removed index block is reused as soon as no open snapshot can see it', () => {
  const heap = new RecordHeap();
  const seenByOldest = heap.newIndexBlock();
  const oldest = heap.pin();
  const seenByNewest = heap.newIndexBlock();
  const newest = heap.pin();
  heap.removeIndexBlock(seenByOldest);
  heap.removeIndexBlock(seenByNewest);
  heap.release(newest);
  expect(heap.newIndexBlock().entries).toBe(seenByNewest.entries);
  expect(heap.newIndexBlock().entries).not.toBe(seenByOldest.entries);
  heap.release(oldest);
  expect(heap.newIndexBlock().entries).toBe(seenByOldest.entries);
});

test("removing all the records with one key prefix doesn't fragment the remaining records", () => {
  const heap = new RecordHeap();
  const value = new Uint8Array(1_000);
  const logged = Array.from({ length: 5_000 }, () => {
    heap.add(utf8('k'), value);
    return heap.add(utf8('r'), value);
  });
  for (const address of logged) heap.remove(address);
  expect(heap.allocatedBytes).toBeLessThan(1.2 * heap.usedBytes);
});

test("records larger than half a chunk don't waste memory", () => {
  const heap = new RecordHeap();
  for (let i = 0; i < 100; i++) heap.add(utf8('k'), new Uint8Array(133_000));
  expect(heap.allocatedBytes).toBe(heap.usedBytes);
  expect(heap.evacuateSparsest()).toEqual([]);
});

test('defragmentation skips chunks that are already empty', () => {
  const heap = new RecordHeap();
  const value = new Uint8Array(CHUNK_BYTES / 16);
  const addresses = Array.from({ length: 1_000 }, () => heap.add(utf8('k'), value));
  // The first chunks become empty, and the others keep one or two records each.
  const kept = addresses.filter((_, i) => i >= 100 && i % 14 === 0);
  for (const address of addresses) if (!kept.includes(address)) heap.remove(address);
  expect(heap.evacuateSparsest().filter((address) => kept.includes(address))).toHaveLength(1);
});
