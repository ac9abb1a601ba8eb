/**
 * Tests that one small request can't make the store read or buffer much more data than it contains.
 */
import { describe, expect, it } from 'vitest';
import { utf8 } from '../../../../../holdfast/src/base/bytes.ts';
import { OrderedTable } from '../../../../../holdfast/src/storage/table/ordered-table.ts';
import type { Kv } from '../../contract.ts';
import { TOO_COSTLY } from '../../contract.ts';
import { openMemoryKv } from '../../memory/kv.ts';
import type { Compare, Operation, RangeRequest, TxnRequest } from '../../model/transaction.ts';
import { FRESH_STATE } from '../layout.ts';
import type { Steps } from '../steps.ts';
import { Writer } from '../write/writer.ts';
import { readRange } from './read.ts';
import { readTxn } from './read-txn.ts';

const put = (key: string, bytes = 1, lease = 0n): Operation => ({
  type: 'put',
  key: utf8(key),
  value: new Uint8Array(bytes),
  lease,
});
const read = (key: string, end?: string): Operation => ({
  type: 'range',
  key: utf8(key),
  ...(end && { end: utf8(end) }),
});
const nested = (...success: Operation[]): Operation => ({ type: 'txn', success });
const times = (count: number, operation: Operation): Operation[] =>
  new Array(count).fill(operation);

/** 40 MB in `large/`, and 2,000 keys in `small/`. */
function store(): { readonly table: OrderedTable; readonly writer: Writer } {
  const table = new OrderedTable();
  const writer = new Writer(table, FRESH_STATE, { has: () => true });
  for (let i = 0; i < 40; i++) writer.txn({ success: [put(`large/${i}`, 1_000_000)] });
  for (let i = 0; i < 2_000; i++) writer.txn({ success: [put(`small/${i}`, 1, 7n)] });
  return { table, writer };
}

function contents(table: OrderedTable): string[] {
  const found: string[] = [];
  table.scan(new Uint8Array(0), undefined, (key, value) => {
    found.push(
      `${Buffer.from(key).toString('hex')} ${Buffer.from(value.subarray(0, 99)).toString('hex')}`,
    );
    return true;
  });
  return found;
}

function steps(table: OrderedTable, request: TxnRequest): number {
  const reading: Steps<unknown> = readTxn(table, request, (range: RangeRequest) =>
    readRange(table, range),
  );
  let count = 1;
  while (!reading.next().done) count++;
  return count;
}

const ALL = read('large/', 'm');
const TWICE_AND_MORE = [
  ['a large value', times(70, read('large/1'))],
  ['a large range', times(4, ALL)],
  ['many keys at several depths', times(20, nested(...times(20, nested(read('small/', 't')))))],
] as const;

it.each(TWICE_AND_MORE)('a transaction cannot read %s again and again', (_what, success) => {
  const { table, writer } = store();
  expect(() => steps(table, { success })).toThrow('Split the reads');
  expect(steps(table, { success: [ALL, read('small/1'), read('small/', 't')] })).toBeGreaterThan(1);
  const before = contents(table);
  const { revision } = writer.state;
  const changes = [put('new'), put('small/1', 9, 8n), put('small/2'), read('small/3')];
  const removal: Operation = { type: 'delete', key: utf8('small/3'), end: utf8('small/4') };
  expect(() => writer.txn({ success: [...changes, removal, ...success] })).toThrow(
    'Split the reads',
  );
  // All changes before the refusal were undone, including leases and log.
  expect(contents(table)).toEqual(before);
  expect(writer.txn({ success: [...changes, ALL, removal] }).revision).toBe(revision + 1);
});

it('a transaction cannot compare a large range by value again and again', () => {
  const { table, writer } = store();
  const compare = (value: Uint8Array): Compare => ({
    key: utf8('large/'),
    end: utf8('m'),
    target: 'value',
    result: '>',
    value,
  });
  const [short, long] = [new Uint8Array(10), new Uint8Array(999_999)].map(compare);
  expect(() => steps(table, { compare: new Array(4).fill(long) })).toThrow('Split the reads');
  expect(steps(table, { compare: new Array(4).fill(short) })).toBeGreaterThan(1);
  expect(writer.txn({ compare: [short!] }, true).succeeded).toBe(true);
  expect(() => writer.txn({ compare: [long!] }, true)).toThrow(TOO_COSTLY);
});

it.each<[string, Partial<RangeRequest>]>([
  ['sorted by revision', { limit: 39, sortTarget: 'mod' }],
  ['sorted by value', { limit: 1, sortTarget: 'value', keysOnly: true }],
  ['filtered', { limit: 39, minModRevision: 1 }],
  ['sorted, with one result', { limit: 1, sortTarget: 'create' }],
])('a write that reads few large values is costly: %s', (_what, options) => {
  const { table, writer } = store();
  const before = contents(table);
  const range = { ...read('large/', 'm'), ...options } as Operation;
  const request = { success: [put('new'), put('small/1'), range] };
  expect(() => writer.txn(request, true)).toThrow(TOO_COSTLY);
  expect(contents(table)).toEqual(before);
  expect(writer.txn(request).succeeded).toBe(true);
});

it('a write that looks for the oldest of 2,000 lock requests does not wait for a turn', () => {
  const oldest = { ...read('small/', 't'), limit: 1, sortTarget: 'create' } as Operation;
  expect(store().writer.txn({ success: [put('small/new'), oldest] }, true).unfinished).toEqual([]);
});

it('many short ranges are read in steps, as a long one', () => {
  const { table } = store();
  const page: Operation = { ...read('small/', 't'), type: 'range', limit: 100 } as Operation;
  expect(steps(table, { success: times(3, page) })).toBe(1);
  expect(steps(table, { success: times(30, nested(page)) })).toBeGreaterThan(2);
});

describe('a transaction that reads earlier revisions', () => {
  const REVISIONS = 100;
  /** 100 revisions with 100 changes each. */
  async function withPastRevisions(): Promise<Kv> {
    const kv = await openMemoryKv();
    const success = Array.from({ length: 100 }, (_, i) => put(`k${i}`));
    for (let i = 0; i < REVISIONS; i++) await kv.txn({ success });
    return kv;
  }
  const at = (revision: number, operation: Operation) => ({ ...operation, revision }) as Operation;
  const some = read('k', 'k2');
  const missing = read('missing');

  it.each([
    ['ranges', some, []],
    ['single keys', missing, []],
    ['ranges, and writes,', some, [put('new')]],
    ['single keys, and writes,', missing, [put('new')]],
  ])('cannot go back again and again: %s', async (_what, operation, writes) => {
    await using kv = await withPastRevisions();
    const many = Array.from({ length: 30 }, (_, i) => at(2 + i, operation));
    await expect(kv.txn({ success: [...writes, ...many] })).rejects.toThrow('Split the reads');
    const { results } = await kv.txn({ success: [...writes, ...many.slice(0, 3)] });
    expect(results).toHaveLength(writes.length + 3);
  });

  it('can read many keys of one revision', async () => {
    await using kv = await withPastRevisions();
    const { results } = await kv.txn({ success: times(100, at(2, missing)) });
    expect(results).toHaveLength(100);
  });
});
