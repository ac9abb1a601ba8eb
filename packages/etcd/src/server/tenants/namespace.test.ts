import { expect, test } from 'vitest';
import { EMPTY, text, utf8 } from '../../../../holdfast/src/base/bytes.ts';
import { openMemoryKv } from '../../kv/memory/kv.ts';
import type { Watch, WatchBatch } from '../../kv/model/watch/watch.ts';
import { namespaced, TenantNamespace } from './namespace.ts';
import { WritesInProgress } from './writes-in-progress.ts';

test('the watches of a tenant share the events of a commit, so that they take memory once', async () => {
  await using kv = await openMemoryKv();
  const view = namespaced(kv, new TenantNamespace(utf8('t/')), new WritesInProgress());
  const watches = [1, 2].map(() => view.watch({ key: utf8('a') }));
  for (const { created } of watches) await created;
  await view.txn({ success: [{ type: 'put', key: utf8('a'), value: utf8('1') }] });
  const batches: WatchBatch[] = [];
  for (const watch of watches) {
    for await (const batch of watch) {
      batches.push(batch);
      if (batch.events.length > 0) break;
    }
  }
  const [first, second] = batches.filter(({ events }) => events.length > 0);
  expect(text(first!.events[0]!.kv.key)).toBe('a');
  expect(second).toBe(first);
});

test('previous values have the keys of the tenant, in results and in events', async () => {
  await using kv = await openMemoryKv();
  const view = namespaced(kv, new TenantNamespace(utf8('t/')), new WritesInProgress());
  const key = utf8('a');
  const put = (value: string) => ({ type: 'put', key, value: utf8(value), prevKv: true }) as const;
  await view.txn({ success: [put('1')] });
  await using watch = view.watch({ key, prevKv: true });
  await watch.created;
  const prevKv = { key, value: utf8('1') };
  const nested = await view.txn({ success: [{ type: 'txn', success: [put('2')] }] });
  expect(nested.results).toMatchObject([{ results: [{ prevKv }] }]);
  expect(await firstEvents(watch)).toMatchObject([{ kv: { key }, prevKv }]);
  const deleted = await view.txn({ success: [{ type: 'delete', key, prevKv: true }] });
  expect(deleted.results).toMatchObject([{ prevKvs: [{ key, value: utf8('2') }] }]);
});

test('a tenant cannot write the empty key, which would be its prefix', async () => {
  await using kv = await openMemoryKv();
  const view = namespaced(kv, new TenantNamespace(utf8('t/')), new WritesInProgress());
  const written = view.txn({ success: [{ type: 'put', key: EMPTY, value: utf8('1') }] });
  await expect(written).rejects.toMatchObject({ code: 'key-empty' });
});

test('a watch from the empty key without an end sees all keys of the tenant, and no others', async () => {
  await using kv = await openMemoryKv();
  const view = namespaced(kv, new TenantNamespace(utf8('t/')), new WritesInProgress());
  await using watch = view.watch({ key: EMPTY, end: Uint8Array.of(0) });
  await watch.created;
  const keys = ['t.', 't/\0', 't/z', 't0'].map((key) => utf8(key));
  await kv.txn({ success: keys.map((key) => ({ type: 'put' as const, key, value: EMPTY })) });
  expect((await firstEvents(watch)).map(({ kv }) => text(kv.key))).toEqual(['\0', 'z']);
});

async function firstEvents(watch: Watch): Promise<WatchBatch['events']> {
  for await (const { events } of watch) if (events.length > 0) return events;
  return [];
}
