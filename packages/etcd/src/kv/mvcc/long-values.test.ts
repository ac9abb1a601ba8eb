/**
 * Tests that values are only copied when they're returned, because one request can refer to a large
 * value thousands of times.
 */
import { expect, test, vi } from 'vitest';
import { utf8 } from '../../../../holdfast/src/base/bytes.ts';
import { RecordHeap } from '../../../../holdfast/src/storage/table/record-heap.ts';
import { openMemoryKv } from '../memory/kv.ts';
import type { Compare, Operation, TxnRequest } from '../model/transaction.ts';

const KEYS = ['a', 'b', 'c'].map(utf8);
const VALUE = new Uint8Array(100_000);
const WRITE: Operation = { type: 'put', key: utf8('z') };

const compare = KEYS.flatMap((key): Compare[] => [
  { key, target: 'version', result: '=', value: 1 },
  { key, target: 'value', result: '>', value: new Uint8Array(1) },
]);
const reads = KEYS.flatMap((key): Operation[] => [
  { type: 'range', key, countOnly: true },
  { type: 'range', key, keysOnly: true },
]);

test.each<[string, TxnRequest]>([
  ['comparisons', { compare }],
  ['comparisons before a write', { compare, success: [WRITE] }],
  ['reads without values', { success: reads }],
  ['reads without values beside a write', { success: [WRITE, ...reads] }],
  [
    'a read of an earlier revision',
    { success: [{ type: 'range', key: KEYS[0]!, keysOnly: true, revision: 2 }] },
  ],
])('%s copy no long value', async (_, request) => {
  await using kv = await openMemoryKv();
  for (const key of KEYS) await kv.txn({ success: [{ type: 'put', key, value: VALUE }] });
  using value = vi.spyOn(RecordHeap.prototype, 'value');

  expect((await kv.txn(request)).succeeded).toBe(true);
  await kv.range({ key: KEYS[0]!, countOnly: true });

  const isLongCopy = ([, borrow]: unknown[], i: number): boolean =>
    !borrow && value.mock.results[i]!.value.length >= VALUE.length;
  expect(value.mock.calls.filter(isLongCopy).length).toBe(0);
});
