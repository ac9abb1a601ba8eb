/** Tests when a store writes checkpoints, and how they affect writes, memory, and disk space. */
import { readdirSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import { afterEach, beforeEach, expect, onTestFinished, test, vi } from 'vitest';
import { temporaryDirectory } from '#support/directory.ts';
import { owning } from '#support/owning.ts';
import { STORED_TOKENS } from '../../src/backend/directory/tokens.ts';
import { utf8 } from '../../src/base/bytes.ts';
import { Checkpoints } from '../../src/storage/file/checkpoint/checkpoints.ts';
import { loadCheckpoint } from '../../src/storage/file/checkpoint/format.ts';
import { checkpointsIn } from '../../src/storage/file/files.ts';
import { startWithoutJournal } from '../../src/storage/file/journal/recovery.ts';
import { openStore } from '../../src/storage/file/open-store.ts';
import { OrderedTable } from '../../src/storage/table/ordered-table.ts';
import { countRecords, fill, nextToken, open } from './stores.ts';

let directory: string;

beforeEach(() => {
  directory = temporaryDirectory();
});

afterEach(() => vi.restoreAllMocks());

const MIB = 2 ** 20;
const LARGE = 'x'.repeat(1_000_000);

/** Opens a store without a backend on top, so that a test can see its size and close it early. */
async function openFiles(options: { quotaBytes: number; checkpointEveryBytes: number }) {
  const { store } = await openStore(directory, {
    ...options,
    usualRequestBytes: 2 ** 17,
    tokens: STORED_TOKENS,
  });
  onTestFinished(() => store.close());
  return store;
}

/** Makes the next checkpoint hang until the test ends. Call this after opening the store. */
function stallCheckpoint() {
  const ended = Promise.withResolvers<void>();
  onTestFinished(() => ended.reject(new Error('EIO')));
  return vi.spyOn(Checkpoints.prototype, 'write').mockReturnValueOnce(ended.promise);
}

test('a new store has room for several large requests at once, along with small ones', async () => {
  const writer = await open(directory);
  await Promise.all(
    [LARGE, LARGE, LARGE, LARGE, ''].map((value, i) => writer.write(`k${i}`, value)),
  );
  await writer.close();
  expect(await countRecords(directory)).toBe(5);
});

test("writes don't wait for a checkpoint, even if the table outgrows its reserved disk space", async () => {
  const writer = await open(directory, { checkpointEveryBytes: MIB });
  const write = stallCheckpoint();
  await fill(writer, 30, LARGE.length);
  expect(write).toHaveBeenCalledOnce();
});

test('a checkpoint counts as behind schedule if the journal grows faster than the checkpoint is written', async () => {
  const writer = await open(directory, { checkpointEveryBytes: MIB });
  const write = stallCheckpoint();
  while (write.mock.calls.length === 0) await writer.write('large', LARGE);
  const pace = write.mock.calls[0]![2]!;
  expect(pace(0.1).isBehind).toBe(false);
  await writer.write('large', 'x'.repeat(100_000));
  expect(pace(0.1).isBehind).toBe(true);
  expect(pace(0.5).isBehind).toBe(false);
});

test("an owner that writes very little doesn't write a checkpoint", async () => {
  const writer = await open(directory);
  await writer.write('large', 'x'.repeat(100_000));
  await writer.close();
  const before = checkpointsIn(directory);
  for (let i = 0; i < 3; i++) await nextToken(directory);
  expect(checkpointsIn(directory)).toEqual(before);
});

test("closing a large store cancels its checkpoint and doesn't start another", async () => {
  const writer = await open(directory, { checkpointEveryBytes: 2 ** 30 });
  await fill(writer, 6, LARGE.length);
  await writer.close();
  const before = checkpointsIn(directory);
  // With this threshold, the table counts as large and a checkpoint is due immediately.
  await (await openFiles({ quotaBytes: 64 * MIB, checkpointEveryBytes: 1 })).close();
  expect(checkpointsIn(directory)).toEqual(before);
  expect(readdirSync(directory).filter((name) => /^spare-\d/.test(name))).toHaveLength(1);
  expect(await countRecords(directory)).toBe(6);
});

test('overwriting a full store during slow checkpoints takes little more memory than its quota', async () => {
  const quotaBytes = 16 * MIB;
  const store = await openFiles({ quotaBytes, checkpointEveryBytes: MIB });
  const value = new Uint8Array(100_000).fill(1);
  // A checkpoint pins the records that are overwritten while it runs, so commits have to wait for it.
  const { write } = Checkpoints.prototype;
  const spy = vi.spyOn(Checkpoints.prototype, 'write');
  spy.mockImplementation(async function (this: Checkpoints, ...args) {
    await pause(500);
    await write.apply(this, args);
  });
  let most = 0;
  // Each commit overwrites a tenth of the table.
  for (let commit = 0; commit < 30; commit++) {
    await store.commit((table) => {
      for (let i = 0; i < 16; i++) table.put(utf8(`k${commit % 10}/${i}`), value);
    }, 16 * value.length);
    most = Math.max(most, store.usedBytes);
  }
  expect(most).toBeGreaterThan(quotaBytes);
  expect(most).toBeLessThan((1 + 5 / 16) * quotaBytes + 4 * MIB);
});

test('a backup that nobody reads fails before the records that it pins exhaust the memory', async () => {
  const writer = await open(directory, { quotaBytes: 4 * MIB });
  await fill(writer, 2, 100_000);
  const { owner } = writer;
  const backup = owner.follow('backup', '', owner.lost)[Symbol.asyncIterator]();
  await backup.next();
  for (let i = 0; i < 60; i++) await writer.write('k0', 'x'.repeat(100_000));
  // The owner checks its memory four times a second, and timers fire in order.
  await pause(500);
  await expect(backup.next()).rejects.toMatchObject({ code: 'resource-exhausted' });
});

test('a table that has shrunk frees its disk space', async () => {
  const checkpoints = new Checkpoints(directory, owning(1), async () => true);
  const write = async (entries: number, sequence: number): Promise<number> => {
    const table = new OrderedTable();
    for (let i = 0; i < entries; i++) table.put(utf8(`key-${i}`), new Uint8Array(2 ** 20));
    const start = startWithoutJournal(1, { term: 1, sequence, sum: 0 });
    await checkpoints.write(table, start);
    // This waits until the spare file has been resized.
    await checkpoints.reserve(0);
    return readdirSync(directory).reduce(
      (sum, name) => sum + statSync(join(directory, name)).size,
      0,
    );
  };
  const most = await write(80, 1);
  await write(1, 2);
  expect(await write(1, 3)).toBeLessThan(most / 2);
});

test('reserving disk space during a checkpoint does not corrupt it', async () => {
  const checkpoints = new Checkpoints(directory, owning(1), async () => true);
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
  await loadCheckpoint(directory, checkpointsIn(directory).at(-1)!, loaded);
  expect(loaded.recordBytes).toBe(table.recordBytes);
});

test("a checkpoint that's behind schedule doesn't yield to the event loop, except to sync", async () => {
  const table = new OrderedTable();
  for (let i = 0; i < 40; i++) table.put(utf8(`key-${i}`), new Uint8Array(200_000).fill(i));
  const checkpoints = new Checkpoints(directory, owning(1), async () => true);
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
    await loadCheckpoint(directory, checkpointsIn(directory).at(-1)!, loaded);
    expect(loaded.get(utf8('key-39'))?.[0]).toBe(39);
    return waits;
  };
  expect(await countWaits(1, false)).toBeGreaterThanOrEqual(40);
  expect(await countWaits(2, true)).toBeLessThanOrEqual(2);
  await checkpoints.close();
});
