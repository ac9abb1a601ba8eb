/** Compares the ordered table with a simple model, and checks its time and memory costs. */

import * as fc from 'fast-check';
import { describe, expect, test, vi } from 'vitest';
import { type Bytes, text, utf8 } from '../../base/bytes.ts';
import { seededRandom } from '../../base/random.ts';
import { OrderedTable } from './ordered-table.ts';
import { RecordHeap } from './record-heap.ts';

/** Returns one character per byte, so the strings sort in the same order as the bytes. */
function binaryString(bytes: Bytes): string {
  return Buffer.from(bytes).toString('latin1');
}

const fromBinaryString = (binary: string): Bytes => new Uint8Array(Buffer.from(binary, 'latin1'));

/** The reference model, which implements the same table with a plain `Map`. */
class PlainTable {
  readonly values = new Map<string, Bytes>();

  names(start: Bytes, end: Bytes | undefined): string[] {
    const [from, to] = [binaryString(start), end && binaryString(end)];
    return [...this.values.keys()]
      .filter((name) => name >= from && (to === undefined || name < to))
      .sort();
  }

  copy(): PlainTable {
    const copy = new PlainTable();
    for (const [name, value] of this.values) copy.values.set(name, value);
    return copy;
  }
}

const FIRST = new Uint8Array(0);

function expectSame(table: OrderedTable, plain: PlainTable): void {
  const seen: string[] = [];
  const different: string[] = [];
  table.scan(FIRST, undefined, (key, value) => {
    const name = binaryString(key);
    const expected = plain.values.get(name);
    // We compare the bytes directly, because `toEqual` takes a hundred times as long.
    if (!expected || Buffer.compare(value, expected) !== 0) different.push(name);
    seen.push(name);
    return true;
  });
  expect(different).toEqual([]);
  expect(seen).toEqual(plain.names(FIRST, undefined));
  expect(table.recordCount).toBe(seen.length);
}

const key = fc.uint8Array({ minLength: 1, maxLength: 3, max: 5 });
const change = fc.oneof(
  { weight: 6, arbitrary: fc.tuple(fc.constant('put' as const), key, fc.integer({ max: 700 })) },
  { weight: 2, arbitrary: fc.tuple(fc.constant('remove' as const), key, fc.constant(0)) },
  { weight: 1, arbitrary: fc.tuple(fc.constant('snapshot' as const), key, fc.constant(0)) },
  { weight: 1, arbitrary: fc.tuple(fc.constant('release' as const), key, fc.constant(0)) },
);

function write(
  [table, plain]: [OrderedTable, PlainTable],
  type: 'put' | 'remove',
  at: Bytes,
  size: number,
): void {
  if (type === 'put') {
    const value = new Uint8Array(Math.abs(size) % 700).fill(size & 0xff);
    table.put(at, value);
    plain.values.set(binaryString(at), value);
  } else {
    table.remove(at);
    plain.values.delete(binaryString(at));
  }
}

describe('the ordered table', () => {
  test("behaves like a plain map, and so does each snapshot until it's released", async () => {
    await fc.assert(
      fc.property(fc.array(change, { maxLength: 300 }), (changes) => {
        const table = new OrderedTable();
        const plain = new PlainTable();
        const snapshots: [ReturnType<OrderedTable['snapshot']>, PlainTable][] = [];
        for (const [type, at, size] of changes) {
          if (type === 'snapshot') {
            const [snapshot, then] = [table.snapshot(), plain.copy()];
            snapshots.push([snapshot, then]);
            // A change to a snapshot is visible only in that snapshot.
            snapshot.remove(at);
            then.values.delete(binaryString(at));
            snapshot.put(Uint8Array.of(4, ...at), at);
            then.values.set(binaryString(Uint8Array.of(4, ...at)), at);
          } else if (type === 'release') snapshots.shift()?.[0].release();
          else write([table, plain], type, at, size);
        }
        expectSame(table, plain);
        for (const [snapshot, then] of snapshots) expectSame(snapshot, then);
      }),
    );
  });

  test('can be read as it was at a savepoint, no matter how much later', async () => {
    await fc.assert(
      fc.property(fc.array(change, { maxLength: 300 }), (changes) => {
        const table = new OrderedTable();
        const plain = new PlainTable();
        const savepoints = [{ savepoint: table.savepoint(), earlier: plain.copy() }];
        const snapshots: [OrderedTable, PlainTable][] = [];
        for (const [type, at, size] of changes) {
          if (type === 'snapshot') {
            savepoints.push({ savepoint: table.savepoint(), earlier: plain.copy() });
          } else if (type === 'release') {
            const last = savepoints.pop();
            // A reader's snapshot outlives the savepoint.
            if (last && at.length > 1)
              snapshots.push([last.savepoint.materialize().snapshot(), last.earlier]);
            last?.savepoint.release();
          } else write([table, plain], type, at, size);
        }
        expectSame(table, plain);
        for (const { savepoint, earlier } of savepoints)
          expectSame(savepoint.materialize(), earlier);
        for (const [snapshot, earlier] of snapshots) expectSame(snapshot, earlier);
        if (snapshots.length > 0) return;
        for (const { savepoint } of savepoints) savepoint.release();
        expect(table.usedBytes).toBe(table.recordBytes);
      }),
    );
  });

  test("isn't affected by writes to a snapshot that was then released", () => {
    const table = new OrderedTable();
    for (const name of ['a1', 'a2', 'b1', 'b2']) table.put(utf8(name), utf8(name));
    const changed = table.snapshot();
    changed.put(utf8('a1'), FIRST);
    changed.release();
    // With a snapshot open, the next write copies its data into the memory that was just freed.
    const other = table.snapshot();
    table.put(utf8('b1'), FIRST);
    expect(text(table.get(utf8('a1'))!)).toBe('a1');
    expect(text(table.get(utf8('a2'))!)).toBe('a2');
    other.release();
  });

  test("keeps its contents when it's defragmented", () => {
    const random = seededRandom(7);
    const table = new OrderedTable();
    const plain = new PlainTable();
    const names = Array.from({ length: 20_000 }, (_, i) => `k${String(i).padStart(6, '0')}`);
    const put = (name: string, bytes: number): void => {
      const value = new Uint8Array(bytes).fill(bytes & 0xff);
      table.put(utf8(name), value);
      plain.values.set(name, value);
    };
    for (const name of names) put(name, 2_000);
    const full = table.allocatedBytes;
    for (const name of names) if (random.chance(0.97)) put(name, 10);
    let moved = 0;
    while (table.defragment()) moved++;
    expect(moved).toBeGreaterThan(0);
    expect(table.allocatedBytes).toBeLessThan(full / 4);
    expectSame(table, plain);
  });

  test('reads few records when the smallest keys of a large table are removed and added', () => {
    const table = new OrderedTable();
    const plain = new PlainTable();
    const put = (name: string): void => {
      table.put(utf8(name), utf8(name));
      plain.values.set(name, utf8(name));
    };
    const remove = (name: string): void => {
      table.remove(utf8(name));
      plain.values.delete(name);
    };
    for (let i = 20_000; i < 60_000; i++) put(`k/${i}`);
    table.get(utf8('k/20000'));
    const reads = vi.spyOn(RecordHeap.prototype, 'abbreviatedKeyAt');
    for (let i = 20_000; i < 20_100; i++) remove(`k/${i}`);
    for (let i = 20_099; i >= 20_050; i--) put(`k/${i}`);
    // Each block has 256 keys, so reading a whole block for every change would take more than
    // 20,000 reads.
    expect(reads.mock.calls.length).toBeLessThan(5_000);
    reads.mockRestore();
    // These keys share a shorter prefix than the existing keys do.
    for (const name of ['k/1', 'k', 'a']) put(name);
    for (let i = 20_050; i < 21_000; i++) remove(`k/${i}`);
    for (const [name, value] of plain.values) {
      if (Buffer.compare(table.get(utf8(name)) ?? FIRST, value) !== 0) expect.fail(name);
    }
    expectSame(table, plain);
  });

  test('only reads a few records to insert keys into full blocks loaded from a checkpoint', () => {
    const keyOf = (i: number): Bytes => utf8(`k${String(i).padStart(7, '0')}`);
    const table = new OrderedTable();
    const blocks = 400;
    for (let i = 0; i < blocks * 256; i++) table.put(keyOf(2 * i), FIRST);
    const read = vi.spyOn(RecordHeap.prototype, 'abbreviatedKeyAt');
    for (let block = 0; block < blocks; block++) table.put(keyOf(512 * block + 1), FIRST);
    const reads = read.mock.calls.length;
    read.mockRestore();
    // A split reads the records of its own block.
    expect(reads).toBeLessThan(blocks * 260);
  });

  test('finds every key while blocks are split and removed, including in snapshots', () => {
    for (let seed = 0; seed < 6; seed++) {
      const random = seededRandom(seed);
      const table = new OrderedTable();
      const plain = new PlainTable();
      const snapshots: [OrderedTable, PlainTable][] = [];
      const prefixes = ['kmmmm', 'kmmmm', 'kmmmn', 'kmmz', 'kma', 'kz'];
      for (let round = 0; round < 18; round++) {
        const prefix = prefixes[random.integer(0, Math.min(1 + round / 3, 6) | 0)];
        const keyOf = (number: number): Bytes => utf8(prefix + String(number).padStart(5, '0'));
        const from = random.integer(0, 50_000);
        for (let i = 0; i < 700; i++)
          write([table, plain], 'put', keyOf(seed % 2 ? from + i : random.integer(0, 50_000)), 1);
        const [start, end] = [
          keyOf(random.integer(0, 30_000) * (round % 2)),
          keyOf(random.integer(0, 60_000)),
        ];
        for (const name of plain.names(start, end)) write([table, plain], 'remove', utf8(name), 0);
        snapshots.push([table.snapshot(), plain.copy()]);
      }
      for (const [snapshot, earlier] of snapshots) {
        expectSame(snapshot, earlier);
        const names = [...earlier.values.keys()];
        expect(names.filter((name) => !snapshot.get(fromBinaryString(name)))).toEqual([]);
      }
    }
  });

  test("doesn't read every block to remove or add keys in the middle of a large table", () => {
    const table = new OrderedTable();
    for (let i = 20_000; i < 90_000; i++) table.put(utf8(`k/${i}`), FIRST);
    const reads = vi.spyOn(RecordHeap.prototype, 'abbreviatedKeyAt');
    for (let i = 70_000; i < 80_000; i++) table.remove(utf8(`k/${i}`));
    for (let i = 79_999; i >= 70_000; i--) table.put(utf8(`k/${i}`), FIRST);
    // There are about 300 blocks, so reading each one for every change would take 6 million reads.
    expect(reads.mock.calls.length).toBeLessThan(200_000);
    reads.mockRestore();
    expect(table.recordCount).toBe(70_000);
  });

  test('scans any key range correctly, even at block boundaries', () => {
    const random = seededRandom(5);
    const table = new OrderedTable();
    for (let i = 0; i < 2_000; i += 2) table.put(utf8(`k/${10_000 + i}`), FIRST);
    const wrong: string[] = [];
    for (let i = 0; i < 4_000; i++) {
      const start = random.integer(0, 2_002);
      const end = start + random.integer(0, 4);
      let count = 0;
      table.scan(utf8(`k/${10_000 + start}`), utf8(`k/${10_000 + end}`), () => ++count > 0);
      const even = (below: number): number => Math.min(1_000, Math.ceil(below / 2));
      if (count !== even(end) - even(start)) wrong.push(`${start} to ${end}: ${count}`);
    }
    expect(wrong).toEqual([]);
  });

  test('finds every key while the first keys of many blocks are removed and added', () => {
    const random = seededRandom(11);
    const table = new OrderedTable();
    const plain = new PlainTable();
    const letters = ['a', 'b', '\0', '\xff'];
    /** Many names share more than the four bytes that the index compares first. */
    const names = Array.from({ length: 8_000 }, () =>
      fromBinaryString(
        Array.from({ length: random.integer(1, 13) }, () => random.pick(letters)).join(''),
      ),
    );
    const missed: string[] = [];
    for (let i = 0; i < 100_000; i++) {
      const at = random.pick(names);
      const name = binaryString(at);
      if ((table.get(at) !== undefined) !== plain.values.has(name)) missed.push(name);
      // The fraction of removals rises and falls, so that whole blocks appear and disappear.
      if (random.chance(0.5 + 0.45 * Math.sin(i / 8_000))) {
        table.remove(at);
        plain.values.delete(name);
      } else {
        table.put(at, FIRST);
        plain.values.set(name, FIRST);
      }
    }
    expect(missed).toEqual([]);
    expectSame(table, plain);
  });

  test('frees overwritten records even if some snapshot is always open', () => {
    const table = new OrderedTable();
    const value = new Uint8Array(1_000);
    let open = table.snapshot();
    for (let i = 0; i < 50_000; i++) {
      table.put(utf8(`k${i % 100}`), value);
      if (i % 50 !== 0) continue;
      const next = table.snapshot();
      open.release();
      open = next;
    }
    expect(table.usedBytes).toBeLessThan(2_000_000);
  });

  test('never stores a large record in a smaller slot that another record freed', () => {
    const table = new OrderedTable();
    const small = new Uint8Array(130_000);
    for (let section = 0; section < 32; section++) {
      for (const name of [0, 1]) table.put(Uint8Array.of(0x60 + section, name), small);
      table.remove(Uint8Array.of(0x60 + section, 0));
    }
    for (let bytes = 2 ** 17; bytes <= 2 ** 24; bytes += 2 ** 17) {
      table.put(utf8('a-large'), new Uint8Array(bytes - 1_000).fill(1));
      expect(table.get(utf8('a-large'))?.at(-1)).toBe(1);
    }
  });

  test("has the same contents after it's loaded from its own checkpoint chunks", () => {
    const table = new OrderedTable();
    for (let i = 0; i < 5_000; i++) table.put(utf8(`${i % 3}/${i}`), new Uint8Array(i % 300));
    // These values are larger than a chunk.
    for (const name of ['0/', '1/7', '1/70'])
      table.put(utf8(name), new Uint8Array(300_000).fill(7));
    const copy = new OrderedTable();
    for (const chunk of table.chunks(8)) copy.appendChunk(chunk.slice(8));
    const plain = new PlainTable();
    table.scan(FIRST, undefined, (at, value) => {
      plain.values.set(binaryString(at), value);
      return true;
    });
    expectSame(copy, plain);
    copy.put(fromBinaryString('1/1'), FIRST);
    expect(copy.get(utf8('1/1'))).toEqual(FIRST);
    expect(copy.bytesOf(0x30) + copy.bytesOf(0x31) + copy.bytesOf(0x32)).toBe(copy.usedBytes);
  });
});
