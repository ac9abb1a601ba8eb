import { expect, it } from 'vitest';
import { utf8 } from '../../../../../holdfast/src/base/bytes.ts';
import { OrderedTable } from '../../../../../holdfast/src/storage/table/ordered-table.ts';
import { openMemoryKv } from '../../memory/kv.ts';
import type { Operation, RangeOperation } from '../../model/transaction.ts';
import { encodeLease, FRESH_STATE, leaseKey } from '../layout.ts';
import { ChangeLimit } from './change-limit.ts';
import { Writer } from './writer.ts';

it('a revision below 0 is the newest, but in a transaction too old, as in etcd', async () => {
  const kv = await openMemoryKv();
  const put = { type: 'put' as const, key: utf8('a') };
  const read = (revision: number): RangeOperation => ({ type: 'range', key: utf8('a'), revision });
  await kv.txn({ success: [put] });
  expect((await kv.range(read(-5))).count).toBe(1);
  expect((await kv.txn({ success: [put, read(-1)] })).succeeded).toBe(true);
  await expect(kv.txn({ success: [put, read(-2)] })).rejects.toMatchObject({
    code: 'compacted',
  });
  const { header } = await kv.txn({ success: [put] });
  await kv.compact(header.revision);
  await expect(kv.txn({ success: [put, read(-1)] })).rejects.toMatchObject({
    code: 'compacted',
  });
  // It was refused before any of its operations ran.
  expect((await kv.range(read(0))).kvs[0]?.modRevision).toBe(header.revision);
  await kv.close();
});

it('more than the log can take is deleted in parts: refused before anything ran, nested or not', () => {
  const put = (key: string): Operation => ({
    type: 'put',
    key: utf8(key),
    value: new Uint8Array(1_000),
  });
  const remove: Operation = { type: 'delete', key: utf8('k/'), end: utf8('k0') };
  const writer = new Writer(
    new OrderedTable(),
    FRESH_STATE,
    { has: () => false },
    new ChangeLimit({ bytesMax: 5_700 }),
  );
  for (let i = 0; i < 5; i++) writer.txn({ success: [put(`k/${i}`)] });
  const { revision } = writer.state;
  for (const success of [
    [put('x'), put('k/5'), remove, remove],
    [put('x'), { type: 'txn', success: [remove] }, remove],
  ] satisfies Operation[][]) {
    expect(() => writer.txn({ success })).toThrow('Split it into several requests');
  }
  expect(writer.state.revision).toBe(revision);
  expect(writer.txn({ success: [{ type: 'range', key: utf8('x') }] }).results).toMatchObject([
    { kvs: [] },
  ]);
  expect(writer.txn({ success: [remove] }).results).toMatchObject([{ deleted: 5 }]);
});

it('a request that deletes a key twice counts and logs it once', () => {
  const writer = new Writer(new OrderedTable(), FRESH_STATE, { has: () => true });
  const [a, b] = [utf8('a'), utf8('b')];
  const put = (key: Uint8Array): Operation => ({ type: 'put', key, lease: 7n });
  const remove = (key: Uint8Array, end?: Uint8Array): Operation => ({ type: 'delete', key, end });
  for (const [success, deleted] of [
    [
      [remove(a), remove(b), remove(a)],
      [1, 1, 0],
    ],
    [
      [remove(a, utf8('c')), remove(b)],
      [2, 0],
    ],
    [
      [remove(b), remove(a, utf8('c')), remove(utf8('x'))],
      [1, 1, 0],
    ],
  ] as const) {
    writer.txn({ success: [put(a), put(b)] });
    const { results } = writer.txn({ success });
    expect(results.map((result) => result.type === 'delete' && result.deleted)).toEqual(deleted);
    expect(writer.revisions.at(-1)?.changes).toHaveLength(2);
  }
});

it('a comparison sees the changes of earlier requests of the same commit', () => {
  const writer = new Writer(new OrderedTable(), FRESH_STATE, { has: () => true });
  const [a, b] = [utf8('a'), utf8('b')];
  const isVersion = (value: number) => ({
    compare: [{ key: a, target: 'version', result: '=', value }] as const,
  });
  const change = (...success: Operation[]): boolean =>
    writer.txn({ ...isVersion(0), success }).succeeded;
  expect(change({ type: 'put', key: b })).toBe(true);
  expect(change({ type: 'put', key: a }, { type: 'put', key: b })).toBe(true);
  expect(change({ type: 'put', key: b })).toBe(false);
  expect(writer.txn({ ...isVersion(1), success: [{ type: 'delete', key: a }] }).succeeded).toBe(
    true,
  );
  expect(change({ type: 'put', key: b })).toBe(true);
});

it('a lease that holds more than the log can take ends in several revisions, itself the last', () => {
  const table = new OrderedTable();
  const writer = new Writer(
    table,
    FRESH_STATE,
    { has: () => true },
    new ChangeLimit({ bytesMax: 2_500 }),
  );
  const put = (i: number): Operation => ({
    type: 'put',
    key: utf8(`k/${i}`),
    value: new Uint8Array(1_000),
    lease: 7n,
  });
  table.put(leaseKey(7n), encodeLease({ ttlMs: 1_000, remainingMs: 1_000 }));
  for (let i = 0; i < 8; i++) writer.txn({ success: [put(i)] });
  const before = writer.state.revision;
  const parts: [number, boolean, number][] = [];
  for (let done = false; !done; ) {
    const ended = writer.revoke(7n);
    done = ended.done;
    const all: RangeOperation = { type: 'range', key: utf8('k/'), end: utf8('k0') };
    const [left] = writer.txn({ success: [all] }).results;
    const count = left?.type === 'range' ? left.count : -1;
    parts.push([ended.revision - before, table.get(leaseKey(7n)) !== undefined, count]);
  }
  expect(parts).toEqual([
    [1, true, 6],
    [2, true, 4],
    [3, true, 2],
    [4, false, 0],
  ]);
});

it('puts that keep large values are refused together, before anything ran', () => {
  const table = new OrderedTable();
  const writer = new Writer(
    table,
    FRESH_STATE,
    { has: () => true },
    new ChangeLimit({ bytesMax: 10_000 }),
  );
  const keys = Array.from({ length: 4 }, (_, i) => utf8(`k${i}`));
  for (const key of keys)
    writer.txn({ success: [{ type: 'put', key, value: new Uint8Array(2_000) }] });
  const { revision } = writer.state;
  const keep = keys.map((key): Operation => ({ type: 'put', key, ignoreValue: true }));
  expect(() => writer.txn({ success: keep })).toThrow('Split it into several requests');
  expect(writer.state.revision).toBe(revision);
  writer.txn({ success: keep.slice(0, 2) });
});

it('a write whose own long read is cut off by a shutdown has an unknown outcome', async () => {
  const kv = await openMemoryKv();
  const put = (i: number): Operation => ({ type: 'put', key: utf8(`k/${i}`) });
  for (let at = 0; at < 10_000; at += 100) {
    await kv.txn({ success: Array.from({ length: 100 }, (_, i) => put(at + i)) });
  }
  const read: Operation = { type: 'range', key: utf8('k/'), end: utf8('k0'), sortTarget: 'value' };
  const written = kv.txn({ success: [put(-1), read] });
  const refused = expect(written).rejects.toMatchObject({ code: 'closed', outcome: 'unknown' });
  await Promise.resolve();
  await kv.close();
  await refused;
});
