import fc from 'fast-check';
import { expect, test } from 'vitest';
import type { Bytes } from '../../../../../holdfast/src/base/bytes.ts';
import { OrderedTable } from '../../../../../holdfast/src/storage/table/ordered-table.ts';
import type { TableReader } from '../../../../../holdfast/src/storage/table.ts';
import type { RangeRequest } from '../../model/transaction.ts';
import { encodeVersion, liveKey } from '../layout.ts';
import { STEP_BYTES, type Steps, tryInOneStep } from '../steps.ts';
import { readRange } from './read.ts';

interface Stored {
  readonly key: Bytes;
  readonly createRevision: number;
  readonly modRevision: number;
}

function tableOf(kvs: readonly Stored[]): TableReader {
  const table = new OrderedTable();
  for (const { key, ...revisions } of kvs) {
    table.put(liveKey(key), encodeVersion({ value: key, ...revisions, version: 1, lease: 0n }));
  }
  return table;
}

test('a limited read sorted by a numeric field matches sorting the whole range, with ties in key order', () => {
  const revision = fc.integer({ min: 1, max: 9 });
  const few = fc.array(fc.tuple(revision, revision), { maxLength: 60 });
  const order = fc.constantFrom('ascend' as const, 'descend' as const, undefined);
  const target = fc.constantFrom('create' as const, 'mod' as const);
  fc.assert(
    fc.property(
      few,
      fc.integer({ min: 1, max: 40 }),
      order,
      target,
      fc.integer({ min: 0, max: 9 }),
      (revisions, limit, sortOrder, sortTarget, maxCreateRevision) => {
        const kvs = revisions.map(([createRevision, modRevision], i) => ({
          key: Uint8Array.of(i),
          createRevision,
          modRevision,
        }));
        const request: RangeRequest = {
          key: Uint8Array.of(0),
          end: Uint8Array.of(255),
          limit,
          sortTarget,
          maxCreateRevision,
          ...(sortOrder && { sortOrder }),
        };
        const found = tryInOneStep(readRange(tableOf(kvs), request))!.value;
        const sign = sortOrder === 'descend' ? -1 : 1;
        const number = (kv: Stored): number =>
          sortTarget === 'create' ? kv.createRevision : kv.modRevision;
        const passing = kvs
          .filter((kv) => maxCreateRevision === 0 || kv.createRevision <= maxCreateRevision)
          .sort((a, b) => sign * (number(a) - number(b)));
        expect(found.kvs.map((kv) => kv.key[0])).toEqual(
          passing.slice(0, limit).map((kv) => kv.key[0]),
        );
        for (const { key, value } of found.kvs) expect(value).toEqual(key);
        expect(found.more).toBe(passing.length > limit);
        expect(found.count).toBe(kvs.length);
      },
    ),
  );
});

/** Values of 64 KB that differ only at the end. */
function longValues(ends: readonly number[]): TableReader {
  const table = new OrderedTable();
  const revisions = { createRevision: 1, modRevision: 1, version: 1, lease: 0n };
  for (const [i, end] of ends.entries()) {
    const value = new Uint8Array(65_536);
    new DataView(value.buffer).setUint16(value.length - 2, end);
    table.put(liveKey(Uint8Array.of(i >> 8, i)), encodeVersion({ value, ...revisions }));
  }
  return table;
}

const EVERY_KEY = { key: Uint8Array.of(0), end: Uint8Array.of(0) };

function countSteps<T>(steps: Steps<T>): { readonly count: number; readonly value: T } {
  for (let count = 1; ; count++) {
    const { done, value } = steps.next();
    if (done) return { count, value };
  }
}

test('long values are sorted as short ones are, over many steps', () => {
  const ends = fc.array(fc.integer({ min: 0, max: 9 }), { minLength: 1, maxLength: 60 });
  const order = fc.constantFrom('ascend' as const, 'descend' as const);
  fc.assert(
    fc.property(ends, fc.integer({ min: 0, max: 10 }), order, (values, limit, sortOrder) => {
      const request: RangeRequest = { ...EVERY_KEY, limit, sortOrder, sortTarget: 'value' };
      const found = countSteps(readRange(longValues(values), request)).value;
      const sign = sortOrder === 'descend' ? -1 : 1;
      const sorted = [...values.entries()].sort(([, a], [, b]) => sign * (a - b));
      expect(found.kvs.map(({ key }) => key[1])).toEqual(
        sorted.slice(0, limit || values.length).map(([i]) => i),
      );
      expect(found.more).toBe(limit > 0 && values.length > limit);
    }),
    { numRuns: 50 },
  );
});

test.each([0, 20])('comparing long values counts as work of a step (limit %i)', (limit) => {
  const table = longValues(Array.from({ length: 300 }, (_, i) => 300 - i));
  const stepsOfScan = (300 * 65_536) / STEP_BYTES;
  const { count } = countSteps(readRange(table, { ...EVERY_KEY, limit, sortTarget: 'value' }));
  expect(count).toBeGreaterThan(2 * stepsOfScan);
});
