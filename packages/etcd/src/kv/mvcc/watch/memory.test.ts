/** Tests how much memory watches use when there are many of them or their readers stall. */
import { expect, test } from 'vitest';
import { text, utf8 } from '../../../../../holdfast/src/base/bytes.ts';
import { openMemoryKv } from '../../memory/kv.ts';
import type { Operation } from '../../model/transaction.ts';
import type { WatchQueue } from '../../model/watch/queue.ts';
import type { Event, ListenableWatch, Watch, WatchBatch } from '../../model/watch/watch.ts';

const MIB = 2 ** 20;

const put = (key: string, bytes = 1): Operation => ({
  type: 'put',
  key: utf8(key),
  value: new Uint8Array(bytes),
});
const keys = (count: number): string[] =>
  Array.from({ length: count }, (_, i) => `k${String(i).padStart(3, '0')}`);

/** Reads batches until they have `count` events. */
async function read(watch: Watch, count: number): Promise<readonly Event[]> {
  const events: Event[] = [];
  for await (const batch of watch) {
    events.push(...batch.events);
    if (events.length >= count) break;
  }
  return events;
}

test('watches of different ranges share the events', async () => {
  await using kv = await openMemoryKv();
  const batches: WatchBatch[] = [];
  const listener = {
    full: false,
    onBatch: (batch: WatchBatch) => void batches.push(batch),
    onError: () => {},
  };
  for (const end of ['k1', 'k2', 'l', 'm']) {
    const watch = kv.watch({ key: utf8('k'), end: utf8(end), prevKv: end === 'l' });
    (watch as ListenableWatch).listen(listener);
  }
  await kv.txn({ success: [put('k0'), put('k1')] });
  const [one, both, withPrevKv, alsoBoth] = batches as [
    WatchBatch,
    WatchBatch,
    WatchBatch,
    WatchBatch,
  ];
  expect(one.events).toHaveLength(1);
  expect(one.events[0]).toBe(both.events[0]);
  expect(withPrevKv.events[1]).toBe(both.events[1]);
  expect(alsoBoth).toBe(both);
});

test('the unread events of all watches together take limited memory, and none is lost', async () => {
  await using kv = await openMemoryKv();
  const names = keys(40);
  const watches = names.map((key) => kv.watch({ key: utf8(key) }) as WatchQueue);
  for (const key of names) await kv.txn({ success: [put(key, MIB)] });
  const queued = watches.reduce((sum, { sizeBytes }) => sum + sizeBytes, 0);
  expect(queued).toBeGreaterThan(MIB);
  expect(queued).toBeLessThanOrEqual(32 * MIB);
  for (const [i, watch] of watches.entries()) {
    expect((await read(watch, 1)).map(({ kv }) => text(kv.key))).toEqual([names[i]]);
  }
});

test('past events for readers that do not read take limited memory, too', async () => {
  await using kv = await openMemoryKv();
  const names = keys(40);
  for (const key of names) await kv.txn({ success: [put(key, MIB)] });
  let room = 1;
  const received: string[] = [];
  // Like the watches of one connection, which all wait when its client does not read.
  const listener = {
    get full(): boolean {
      return received.length >= room;
    },
    onBatch: ({ events }: WatchBatch) =>
      void received.push(...events.map(({ kv }) => text(kv.key))),
    onError: () => {},
  };
  const watches = names.map((key) => {
    const watch = kv.watch({ key: utf8(key), startRevision: 2 }) as WatchQueue;
    watch.listen(listener);
    return watch;
  });
  // Wait until the watches have filled their listener. `compact` waits for that before it starts.
  await kv.compact(1);
  expect(received).toHaveLength(1);
  const queued = watches.reduce((sum, { sizeBytes }) => sum + sizeBytes, 0);
  expect(queued).toBeLessThanOrEqual(32 * MIB);
  room = Number.POSITIVE_INFINITY;
  for (const watch of watches) watch.resume();
  await expect.poll(() => received.length).toBe(names.length);
  expect(received.sort()).toEqual(names);
});
