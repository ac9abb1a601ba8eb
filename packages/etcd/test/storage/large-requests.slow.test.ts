import { mkdtempSync, readdirSync, rmSync, statSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, test, vi } from 'vitest';
import { owning } from '../../../../test/support/owning.ts';
import { utf8 } from '../../../holdfast/src/base/bytes.ts';
import { deferred } from '../../../holdfast/src/base/deferred.ts';
import { Checkpoints } from '../../../holdfast/src/storage/file/checkpoint/checkpoints.ts';
import { loadCheckpoint } from '../../../holdfast/src/storage/file/checkpoint/format.ts';
import { checkpointsIn } from '../../../holdfast/src/storage/file/files.ts';
import { startWithoutJournal } from '../../../holdfast/src/storage/file/journal/recovery.ts';
import { OrderedTable } from '../../../holdfast/src/storage/table/ordered-table.ts';
import { openFileKv } from '../../src/kv/file/kv.ts';

let path: string;
beforeEach(() => {
  path = mkdtempSync(join(tmpdir(), 'holdfast-large-'));
});
afterEach(() => rmSync(path, { recursive: true }));

test('several large requests at once find room in a new store, and small ones beside them', async () => {
  const kv = await openFileKv(path);
  const put = (key: string, bytes: number): Promise<unknown> =>
    kv.txn({ success: [{ type: 'put', key: utf8(key), value: new Uint8Array(bytes) }] });
  const all = [1, 2, 3, 4].map((i) => put(`large/${i}`, 1_400_000));
  await Promise.all([...all, put('small', 1), kv.grantLease({ ttlMs: 1_000 })]);
  expect(await kv.range({ key: utf8('large/1') })).toMatchObject({ count: 1 });
  await kv.close();
});

test('a table that has become small gives its disk space back', async () => {
  const checkpoints = new Checkpoints(path, owning(1), async () => true);
  const write = async (entries: number, sequence: number): Promise<number> => {
    const table = new OrderedTable();
    for (let i = 0; i < entries; i++) table.put(utf8(`key-${i}`), new Uint8Array(2 ** 20));
    const start = startWithoutJournal(1, { term: 1, sequence, sum: 0 });
    await checkpoints.write(table, start);
    // Waits until the spare file has its size.
    await checkpoints.reserve(0);
    return readdirSync(path).reduce((sum, name) => sum + statSync(join(path, name)).size, 0);
  };
  const most = await write(80, 1);
  await write(1, 2);
  expect(await write(1, 3)).toBeLessThan(most / 2);
});

test("writes don't wait for a checkpoint, even if the table outgrows its disk space", async () => {
  const kv = await openFileKv(path, { checkpointEveryBytes: 2 ** 20, retainRevisions: 1 });
  const ended = deferred<void>();
  const write = vi.spyOn(Checkpoints.prototype, 'write').mockReturnValueOnce(ended.promise);
  try {
    const value = new Uint8Array(2 ** 20);
    for (let i = 0; i < 30; i++) {
      await kv.txn({ success: [{ type: 'put', key: utf8(`large/${i}`), value }] });
    }
    expect(write).toHaveBeenCalledOnce();
  } finally {
    ended.reject(new Error('EIO'));
    write.mockRestore();
    await kv.close();
  }
});

test('a checkpoint is behind when the journal has grown by more than its share', async () => {
  const kv = await openFileKv(path, { checkpointEveryBytes: 2 ** 20 });
  const ended = deferred<void>();
  const write = vi.spyOn(Checkpoints.prototype, 'write').mockReturnValueOnce(ended.promise);
  const put = (bytes: number): Promise<unknown> =>
    kv.txn({ success: [{ type: 'put', key: utf8('large'), value: new Uint8Array(bytes) }] });
  try {
    while (write.mock.calls.length === 0) await put(2 ** 20);
    const pace = write.mock.calls[0]![2]!;
    expect(pace(0.1).isBehind).toBe(false);
    await put(100_000);
    expect(pace(0.1).isBehind).toBe(true);
    expect(pace(0.5).isBehind).toBe(false);
  } finally {
    ended.reject(new Error('EIO'));
    write.mockRestore();
    await kv.close();
  }
});

test('an owner that writes little leaves the checkpoint as it is', async () => {
  const write = async (key: string, bytes: number): Promise<void> => {
    const kv = await openFileKv(path);
    await kv.txn({ success: [{ type: 'put', key: utf8(key), value: new Uint8Array(bytes) }] });
    await kv.close();
  };
  await write('large', 100_000);
  const before = checkpointsIn(path);
  for (let i = 0; i < 3; i++) await write('small', 1);
  expect(checkpointsIn(path)).toEqual(before);
});

test('disk space that is reserved while a checkpoint is written does not change it', async () => {
  const checkpoints = new Checkpoints(path, owning(1), async () => true);
  const table = new OrderedTable();
  const write = (sequence: number): Promise<void> => {
    const start = startWithoutJournal(1, { term: 1, sequence, sum: 0 });
    return checkpoints.write(table, start);
  };
  await write(1);
  for (let i = 0; i < 20; i++) table.put(utf8(`key-${i}`), new Uint8Array(2 ** 20).fill(i));
  const writing = write(2);
  for (let i = 1; i <= 10; i++) await checkpoints.reserve(table.usedBytes + i * 2 ** 20);
  await writing;
  expect(checkpoints.hasRoomFor(table.usedBytes + 10 * 2 ** 20)).toBe(true);
  const loaded = new OrderedTable();
  await loadCheckpoint(path, checkpointsIn(path).at(-1)!, loaded);
  expect(loaded.recordBytes).toBe(table.recordBytes);
});

test('a checkpoint that is behind lets the event loop run only during its syncs', async () => {
  const table = new OrderedTable();
  for (let i = 0; i < 40; i++) table.put(utf8(`key-${i}`), new Uint8Array(200_000).fill(i));
  const checkpoints = new Checkpoints(path, owning(1), async () => true);
  const countWaits = async (sequence: number, isBehind: boolean): Promise<number> => {
    let waits = 0;
    let isWaiting = false;
    const start = startWithoutJournal(1, { term: 1, sequence, sum: 0 });
    await checkpoints.write(table, start, () => {
      if (!isWaiting) {
        waits++;
        setImmediate(() => {
          isWaiting = false;
        });
      }
      isWaiting = true;
      return { isBehind };
    });
    const loaded = new OrderedTable();
    await loadCheckpoint(path, checkpointsIn(path).at(-1)!, loaded);
    expect(loaded.get(utf8('key-39'))?.[0]).toBe(39);
    return waits;
  };
  expect(await countWaits(1, false)).toBeGreaterThanOrEqual(40);
  expect(await countWaits(2, true)).toBeLessThanOrEqual(2);
  await checkpoints.close();
});
