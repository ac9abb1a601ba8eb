/** Compares footprints with a simple model that checks each key of a small set. */
import { describe, expect, it } from 'vitest';
import { utf8 } from '../../../base/bytes.ts';
import { type Random, seededRandom } from '../../../base/random.ts';
import { contains, interval, type KeyRange } from '../../model/range.ts';
import type { Compare, Operation, TxnRequest } from '../../model/transaction.ts';
import { footprint, KeySet } from './footprint.ts';

const seed = Date.now() % 2 ** 31;
const LETTERS = ['a', 'b', 'c', 'd'];
/** Every key of one to three letters. */
const WORLD = LETTERS.flatMap((x) => [
  x,
  ...LETTERS.flatMap((y) => [x + y, ...LETTERS.map((z) => x + y + z)]),
]).map(utf8);

class Maker {
  readonly #random: Random;

  constructor(random: Random) {
    this.#random = random;
  }

  upTo(count: number): number {
    return Math.floor(this.#random.next() * count);
  }

  key(): Uint8Array {
    return WORLD[this.upTo(WORLD.length)]!;
  }

  range(): KeyRange {
    const kind = this.upTo(8);
    if (kind === 0) return { key: this.key(), end: Uint8Array.of(0) };
    if (kind < 4) return { key: this.key(), end: this.key() };
    return { key: this.key() };
  }

  list<T>(count: number, make: () => T): T[] {
    return Array.from({ length: this.upTo(count + 1) }, make);
  }

  compare(): Compare {
    return { ...this.range(), target: 'version', result: '=', value: 1 };
  }

  operation(depth: number): Operation {
    const kind = this.upTo(depth > 0 ? 4 : 3);
    if (kind === 0) return { type: 'put', key: this.key(), value: utf8('v') };
    if (kind === 1) return { type: 'delete', ...this.range() };
    if (kind === 2) return { type: 'range', ...this.range() };
    return { type: 'txn', ...this.txn(depth - 1) };
  }

  txn(depth: number): TxnRequest {
    return {
      compare: this.list(1, () => this.compare()),
      success: this.list(2, () => this.operation(depth)),
      failure: this.list(1, () => this.operation(depth)),
    };
  }
}

/** The model: which keys are touched, and which of them are written. */
class Keys {
  readonly touched = new Set<number>();
  readonly written = new Set<number>();

  add({ compare = [], success = [], failure = [] }: TxnRequest): this {
    for (const range of compare) this.#touch(range, false);
    for (const operation of [...success, ...failure]) {
      if (operation.type === 'txn') this.add(operation);
      else this.#touch(operation, operation.type !== 'range');
    }
    return this;
  }

  conflictsWith(other: Keys): boolean {
    const meet = (a: Set<number>, b: Set<number>): boolean => [...a].some((key) => b.has(key));
    return meet(this.written, other.touched) || meet(this.touched, other.written);
  }

  #touch(range: KeyRange, writes: boolean): void {
    for (const [i, key] of WORLD.entries()) {
      if (!contains(interval(range), key)) continue;
      this.touched.add(i);
      if (writes) this.written.add(i);
    }
  }
}

describe('a footprint', () => {
  it(`keeps transactions apart exactly when one writes what another touches (seed ${seed})`, () => {
    const make = new Maker(seededRandom(seed));
    const seen = { together: 0, apart: 0 };
    for (let round = 0; round < 2_000; round++) {
      const set = new KeySet();
      const taken = new Keys();
      for (let i = 0; i < 6; i++) {
        const request = make.txn(2);
        const conflicts = new Keys().add(request).conflictsWith(taken);
        const added = set.add(footprint(request));
        if (added) {
          expect(conflicts, JSON.stringify(request)).toBe(false);
          taken.add(request);
        }
        seen[added ? 'together' : 'apart']++;
        // Ranges may also overlap between the keys of the set.
        if (!conflicts && !added) expect(hasRange(request), JSON.stringify(request)).toBe(true);
      }
    }
    expect(Math.min(seen.together, seen.apart)).toBeGreaterThan(1_000);
  });

  it('counts operations as the server does, along the longest path', () => {
    const put: Operation = { type: 'put', key: utf8('a') };
    const nested: Operation = { type: 'txn', success: [put, put, put], failure: [put] };
    const flat = footprint({ success: [put, put], failure: [put] });
    const deep = footprint({ success: [nested, put], failure: [nested] });
    expect([flat.operations, deep.operations]).toEqual([2, 5]);
  });

  it('counts at least the bytes of keys and values', () => {
    const value = new Uint8Array(10_000);
    const put: Operation = { type: 'put', key: utf8('a'), value };
    const compare: Compare[] = [{ key: utf8('a'), target: 'value', result: '=', value }];
    const { bytes } = footprint({ compare, success: [{ type: 'txn', failure: [put] }] });
    expect(bytes).toBeGreaterThan(20_000);
  });

  it('takes a time in proportion to the number of keys', () => {
    const success = Array.from({ length: 16_000 }, (_, i): Operation => {
      return { type: 'put', key: utf8(`${'k'.repeat(50)}/${i}`) };
    });
    const before = process.cpuUsage();
    expect(footprint({ success }).written.length).toBe(16_000);
    const { user, system } = process.cpuUsage(before);
    // Usually 0.1 s of processor time; about 20 s if each key is compared with all others.
    expect((user + system) / 1e6).toBeLessThan(2);
  });

  it('with thousands of keys is not compared with many others', () => {
    const putTo = (keys: readonly string[]) =>
      footprint({ success: keys.map((key): Operation => ({ type: 'put', key: utf8(key) })) });
    const batch = new KeySet();
    expect(batch.add(putTo(['a']))).toBe(true);
    expect(batch.add(putTo(Array.from({ length: 2_000 }, (_, i) => `b${i}`)))).toBe(true);
    expect(batch.add(putTo(['c']))).toBe(false);
  });

  it('has a key that is put on any level, and none without a put', () => {
    const put: Operation = { type: 'put', key: utf8('deep') };
    const del: Operation = { type: 'delete', key: utf8('a') };
    const deep = footprint({ success: [del, { type: 'txn', failure: [put] }] });
    expect([deep.put, footprint({ success: [del] }).put]).toEqual([utf8('deep'), undefined]);
  });
});

function hasRange({ compare = [], success = [], failure = [] }: TxnRequest): boolean {
  return (
    compare.some(({ end }) => end !== undefined) ||
    [...success, ...failure].some((operation) =>
      operation.type === 'txn'
        ? hasRange(operation)
        : operation.type !== 'put' && operation.end !== undefined,
    )
  );
}
