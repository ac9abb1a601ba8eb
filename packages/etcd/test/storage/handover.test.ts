/**
 * Tests that a process can take over a large store without waiting for its own checkpoint or the
 * previous owner's.
 */
import { mkdtempSync, readdirSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, test, vi } from 'vitest';
import { utf8 } from '../../../holdfast/src/base/bytes.ts';
import { deferred } from '../../../holdfast/src/base/deferred.ts';
import { checkpointsIn } from '../../../holdfast/src/storage/file/files.ts';
import * as segment from '../../../holdfast/src/storage/file/journal/segment.ts';
import { openStore } from '../../../holdfast/src/storage/file/open-store.ts';
import { SERVER_FORMAT } from '../../src/kv/file/format.ts';
import { type FileKv, openFileKv } from '../../src/kv/file/kv.ts';

vi.mock('../../../holdfast/src/storage/file/journal/segment.ts', async (original) => {
  const actual = await original<typeof segment>();
  return { ...actual, writeZeros: vi.fn(actual.writeZeros) };
});

const SIZES = { quotaBytes: 2 ** 26, requestBytesMax: 2 ** 20 };
let directory: string;

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'holdfast-handover-'));
});

afterEach(() => {
  vi.restoreAllMocks();
  rmSync(directory, { recursive: true, force: true });
});

async function put(kv: FileKv, name: string, bytes = 1): Promise<void> {
  const value = new Uint8Array(bytes);
  await kv.txn({ success: [{ type: 'put', key: utf8(name), value }] });
}

test('an owner that closes a large store ends its checkpoint early and writes no other', async () => {
  const first = await openFileKv(directory, SIZES);
  for (let i = 0; i < 6; i++) await put(first, `k${i}`, 1_000_000);
  await first.close();
  const before = checkpointsIn(directory);
  // With this threshold the table counts as large, and a checkpoint is due immediately.
  const { store, socket } = await openStore(directory, {
    format: SERVER_FORMAT,
    ...SIZES,
    checkpointEveryBytes: 1,
  });
  await store.close();
  await socket.close();
  expect(checkpointsIn(directory)).toEqual(before);
  expect(readdirSync(directory).filter((name) => name.startsWith('spare-'))).toHaveLength(1);
  const next = await openFileKv(directory, SIZES);
  expect((await next.range({ key: utf8('k'), end: utf8('l'), countOnly: true })).count).toBe(6);
  await next.close();
});

test("a store that's preparing to close writes a checkpoint without losing concurrent commits", async () => {
  const first = await openFileKv(directory, SIZES);
  for (let i = 0; i < 9; i++) await put(first, `large${i}`, 1_000_000);
  const before = checkpointsIn(directory);
  let isPrepared = false;
  let keys = 0;
  const write = async (): Promise<void> => {
    while (!isPrepared) await put(first, `k${keys++}`);
  };
  const writing = Promise.all([write(), write()]);
  await first.prepareClose!();
  isPrepared = true;
  expect(checkpointsIn(directory)).not.toEqual(before);
  expect(keys).toBeGreaterThan(4);
  await writing;
  await first.close();
  const next = await openFileKv(directory, SIZES);
  expect((await next.range({ key: utf8('k'), end: utf8('l'), countOnly: true })).count).toBe(keys);
  await next.close();
});

test('a successor answers before disk space for its checkpoints is reserved', async () => {
  const first = await openFileKv(directory, { ...SIZES, role: 'shared' });
  await put(first, 'k');
  const filling = deferred<void>();
  const { writeZeros } = await vi.importActual<typeof segment>(
    '../../../holdfast/src/storage/file/journal/segment.ts',
  );
  vi.mocked(segment.writeZeros).mockImplementation(async (...args) => {
    await filling.promise;
    await writeZeros(...args);
  });
  const unresponsiveSocket = first.socket.name;
  const second = await openFileKv(directory, { ...SIZES, role: 'shared', unresponsiveSocket });
  await put(second, 'k');
  filling.resolve();
  await second.close();
  await first.close();
});
