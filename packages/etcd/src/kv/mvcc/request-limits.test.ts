/** Tests that no single request can block other requests for long. */

import { describe, expect, it, vi } from 'vitest';
import { measureCpuMs } from '../../../../../test/support/collisions.ts';
import { utf8 } from '../../../../holdfast/src/base/bytes.ts';
import { ManualClock } from '../../../../holdfast/src/base/clock.ts';
import { OrderedTable } from '../../../../holdfast/src/storage/table/ordered-table.ts';
import { TOO_COSTLY } from '../contract.ts';
import { openMemoryKv } from '../memory/kv.ts';
import type { Compare, Operation, PutOperation, TxnRequest } from '../model/transaction.ts';
import { checkTxn } from './check.ts';
import { encodeLease, FRESH_STATE, leaseKey } from './layout.ts';
import { Writer } from './write/writer.ts';

const LIMITS = { keyBytesMax: 512, requestBytesMax: 1_500_000, operationsMax: 128 };

let made = 0;
const put = (key = `k/${made++}`): PutOperation => ({ type: 'put', key: utf8(key) });
const remove = (key: string, end?: string): Operation => ({
  type: 'delete',
  key: utf8(key),
  ...(end && { end: utf8(end) }),
});
const times = <T>(count: number, make: () => T): T[] => Array.from({ length: count }, make);
const nested = (width: number, make: () => Operation): Operation => ({
  type: 'txn',
  success: times(width, make),
});
const check = (request: TxnRequest) => () => checkTxn(request, LIMITS);

describe('a transaction', () => {
  const key = utf8('k');

  it('is refused if nested lists multiply to more than one turn can take', () => {
    const tree = (leaf: () => Operation): TxnRequest => ({
      success: times(42, () => nested(42, () => nested(42, leaf))),
    });
    expect(check(tree(put))).toThrow('comparisons and operations in total');
    expect(check({ success: times(60, () => nested(60, put)) })).not.toThrow();
  });

  it('is refused if a limit, a filter or the end of a range has the wrong type', () => {
    for (const wrong of [{ limit: 2.5 }, { limit: 10n }, { minModRevision: '3' }, { end: 'l' }]) {
      const range = { type: 'range', key, ...wrong } as Operation;
      expect(check({ success: [put(), range] })).toThrow('must be a');
    }
    const compare: unknown = { key, end: 'l', target: 'version', result: '=', value: 0 };
    expect(check({ compare: [compare as Compare] })).toThrow('The end of a range must be a');
  });

  const version = { key, target: 'version', result: '=', value: 0 };

  it.each<[string, object]>([
    [
      '"size" is not a valid sort target',
      { success: [{ type: 'range', key, sortTarget: 'size' }] },
    ],
    ['"up" is not a valid sort order', { failure: [{ type: 'range', key, sortOrder: 'up' }] }],
    ['an unknown operation', { success: [{ type: 'txn', failure: [{ type: 'get', key }] }] }],
    ['">=" is not a valid comparison operator', { compare: [{ ...version, result: '>=' }] }],
    ['"ttl" is not a valid comparison target', { compare: [{ ...version, target: 'ttl' }] }],
    ['must be a bigint', { compare: [{ ...version, target: 'lease' }] }],
    ['must be a Uint8Array', { compare: [{ ...version, target: 'value' }] }],
    ['must be a whole number', { compare: [{ ...version, value: Number.NaN }] }],
  ])('is refused as an invalid argument: %s', (reason, request) => {
    const refusal = { code: 'invalid-argument', message: expect.stringContaining(reason) };
    expect(check(request as TxnRequest)).toThrow(expect.objectContaining(refusal));
  });

  it('may delete ranges beside puts, but not thousands beside thousands', () => {
    const range = () => remove('r/', 'r0');
    const beside = (width: number): TxnRequest => ({
      success: [...times(width, () => nested(60, range)), ...times(width, () => nested(60, put))],
    });
    expect(check(beside(10))).not.toThrow();
    expect(check(beside(30))).toThrow('too many puts with range deletes');
  });

  it('writes no key twice, in whatever order and depth', () => {
    const twice: Operation[][] = [
      [put('a'), put('a')],
      [put('a'), remove('a')],
      [remove('a'), put('a')],
      [put('b'), remove('a', 'c')],
      [nested(1, () => remove('a', 'c')), nested(1, () => put('b'))],
      [put('x'), nested(1, () => remove('a')), nested(1, () => put('a'))],
    ];
    for (const success of twice) expect(check({ success })).toThrow('twice');
    const branches: Operation = { type: 'txn', success: [put('a')], failure: [put('a')] };
    expect(check({ success: [remove('b'), remove('b'), branches] })).not.toThrow();
  });

  it('is checked with an effort that hardly depends on the depth of its lists', () => {
    let success: Operation[] = times(3_000, put);
    for (let depth = 0; depth < 1_500; depth++) {
      success = [put(), { type: 'txn', failure: success }];
    }
    const { set } = Map.prototype;
    let stored = 0;
    Map.prototype.set = function (key, value) {
      stored++;
      return set.call(this, key, value);
    };
    try {
      checkTxn({ success }, { ...LIMITS, operationsMax: 6_000 });
    } finally {
      Map.prototype.set = set;
    }
    // The check keeps the 4,500 keys in maps. It would store millions if each level copied the writes below it.
    expect(stored).toBeGreaterThanOrEqual(4_500);
    expect(stored).toBeLessThan(3 * 4_500);
  });

  it('is checked for duplicates in a time that hardly depends on the length of its keys', () => {
    const beginning = 'k'.repeat(500);
    const range = () => remove(`${beginning}/a${made++}`, `${beginning}/b`);
    const nestedTimes = (count: number, make: () => Operation) =>
      times(count, () => nested(60, make));
    const puts = (count: number) => nestedTimes(count, () => put(`${beginning}/c${made++}`));
    const limits = { ...LIMITS, keyBytesMax: 1_000, requestBytesMax: 10_000_000 };
    const checkMs = (success: Operation[]) => measureCpuMs(() => checkTxn({ success }, limits));
    const oneRangeMs = checkMs([range(), ...puts(33)]);
    // This fails if the bytes of each key are compared with those of each range.
    expect(checkMs([...nestedTimes(11, range), ...puts(22)])).toBeLessThan(5 * oneRangeMs + 100);
  });

  it('compares ranges only until many keys have been looked at', () => {
    const writer = new Writer(new OrderedTable(), FRESH_STATE, { has: () => false });
    const fill = (): void => {
      for (let i = 0; i < 50; i++) writer.txn({ success: times(100, put) });
    };
    const range = { key: utf8('k/'), end: utf8('k0'), target: 'version' } as const;
    const all: Compare = { ...range, result: '>', value: 0 };
    const none: Compare = { ...range, result: '=', value: 0 };
    fill();
    expect(writer.txn({ compare: [all, all] }).succeeded).toBe(true);
    const { revision } = writer.state;
    const refuse = (compare: Compare[]): void =>
      expect(() => writer.txn({ compare, success: [put()] })).toThrow('Compare smaller ranges');
    refuse([all, all, all]);
    expect(writer.state.revision).toBe(revision);
    fill();
    fill();
    refuse([all]);
    // Stops at the first key.
    expect(writer.txn({ compare: [none] }).succeeded).toBe(false);
  });
});

it('a transaction that writes compares long values in ranges only until many bytes have been read', () => {
  const writer = new Writer(new OrderedTable(), FRESH_STATE, { has: () => false });
  const value = new Uint8Array(100_000);
  for (let i = 0; i < 50; i++) writer.txn({ success: [{ ...put(`v/${i}`), value }] });
  const range = { key: utf8('v/'), end: utf8('v0'), target: 'value' } as const;
  const long: Compare = { ...range, result: '=', value };
  const short: Compare = { ...range, result: '>', value: value.subarray(0, 10) };
  expect(writer.txn({ compare: [long, long, long] }).succeeded).toBe(true);
  expect(() => writer.txn({ compare: times(4, () => long) })).toThrow('bytes of values. Compare');
  expect(writer.txn({ compare: times(100, () => short) }).succeeded).toBe(true);
});

it("limits a request's deletes so that others wait only half a second, even across several ranges", () => {
  const writer = new Writer(new OrderedTable(), FRESH_STATE, { has: () => false });
  // Creates one key more than a request may change.
  for (let i = 0; i < 100; i++) {
    writer.txn({ success: times(1_000, () => put(`${i < 50 ? 'a' : 'b'}/${made++}`)) });
  }
  writer.txn({ success: [put('b/last')] });
  const ranges = [remove('a/', 'a0'), remove('b/', 'b0')];
  const { revision } = writer.state;
  for (const success of [[remove('a/', 'b0')], ranges]) {
    expect(() => writer.txn({ success })).toThrow('Split it into several requests');
  }
  expect(writer.state.revision).toBe(revision);
  writer.txn({ success: [remove('b/last')] });
  writer.txn({ success: ranges });
  expect(writer.state.revision).toBe(revision + 2);
});

it.each([
  { what: 'many keys', keys: 5_000, valueBytes: 0 },
  { what: 'long values', keys: 20, valueBytes: 1_000_000 },
])(
  'a delete of $what beside several reads is refused before it changes anything',
  ({ keys, valueBytes }) => {
    const table = new OrderedTable();
    const writer = new Writer(table, FRESH_STATE, { has: () => false });
    const value = new Uint8Array(valueBytes);
    writer.txn({ success: times(keys, () => ({ ...put(), value })) });
    writer.txn({ success: [{ ...put('long'), value: new Uint8Array(1_000_000) }] });
    const read = (): Operation => ({ type: 'range', key: utf8('long') });
    const removals = vi.spyOn(table, 'remove');

    const request = { success: [remove('k/', 'k0'), ...times(72, read)] };
    expect(() => writer.txn(request)).toThrow('can read only one range');

    expect(removals.mock.calls.length).toBe(0);
    const { results } = writer.txn({ success: [remove('k/', 'k0'), read()] });
    expect(results[0]).toMatchObject({ deleted: keys });
  },
);

it.each([
  ['a delete of many keys', { type: 'delete', key: utf8('k/'), end: utf8('k0') }],
  ['a delete of a long value', { type: 'delete', key: utf8('long') }],
  ['a put that replaces a long value', { type: 'put', key: utf8('long') }],
  ['a put that copies a value', { type: 'put', key: utf8('k/0'), ignoreValue: true }],
  ['a long read', { type: 'range', key: utf8('k/'), end: utf8('k0') }],
] as const)('%s is too costly for onlyIfCheap, and changes nothing', async (_, operation) => {
  const kv = await openMemoryKv({ clock: new ManualClock() });
  const store = (key: string, bytes: number) =>
    kv.txn(
      { success: [{ type: 'put', key: utf8(key), value: new Uint8Array(bytes) }] },
      { onlyIfCheap: true },
    );
  for (let i = 0; i < 20; i++) await store(`k/${i}`, 20_000);
  const { header } = await store('long', 300_000);
  const request = { success: [operation] };
  await expect(kv.txn(request, { onlyIfCheap: true })).rejects.toBe(TOO_COSTLY);
  expect((await kv.status()).header).toEqual(header);
  await kv.txn(request);
  await kv.close();
});

it('values that puts keep count toward the size of their request', async () => {
  const kv = await openMemoryKv({ requestBytesMax: 10_000 });
  const puts = times(2, put);
  for (const one of puts) await kv.txn({ success: [{ ...one, value: new Uint8Array(9_000) }] });
  const keep = puts.map((one) => ({ ...one, ignoreValue: true }));
  await expect(kv.txn({ success: keep })).rejects.toThrow('Split the puts');
  for (const one of keep) await kv.txn({ success: [one] });
  await kv.close();
});

it('a lease with many keys ends in several revisions', () => {
  const table = new OrderedTable();
  const writer = new Writer(table, FRESH_STATE, { has: () => true });
  table.put(leaseKey(7n), encodeLease({ ttlMs: 1_000, remainingMs: 1_000 }));
  for (let i = 0; i < 250; i++) {
    writer.txn({ success: times(100, () => ({ ...put(), lease: 7n })) });
  }
  const before = writer.state.revision;
  const parts = times(3, () => writer.revoke(7n));
  expect(parts.map(({ revision, done }) => [revision - before, done])).toEqual([
    [1, false],
    [2, false],
    [3, true],
  ]);
});

it.each([
  ['a key', { success: [{ type: 'put', key: 'k' }] }],
  ['a value', { success: [{ type: 'put', key: utf8('k'), value: 8080 }] }],
  ['a lease', { success: [{ type: 'put', key: utf8('k'), lease: 5 }] }],
  ['a range', { success: [{ type: 'delete', key: utf8('k'), end: 'l' }] }],
  ['a revision', { success: [{ type: 'range', key: utf8('k'), revision: Number.NaN }] }],
  ['a compared value', { compare: [{ key: utf8('k'), target: 'value', result: '=', value: 'v' }] }],
  ['a compared number', { compare: [{ key: utf8('k'), target: 'mod', result: '=', value: '5' }] }],
])('%s of a wrong type is refused, and the store goes on', async (_what, request) => {
  const kv = await openMemoryKv();
  const put = { success: [{ type: 'put' as const, key: utf8('other') }] };
  const wrong = kv.txn({ ...put, ...request } as TxnRequest);
  await expect(wrong).rejects.toMatchObject({ code: 'invalid-argument' });
  await kv.txn(put);
  await kv.close();
});
