/**
 * Tests loading a store while its previous owner is still running, which can briefly make files
 * look corrupt or missing.
 */
import {
  closeSync,
  lstatSync,
  mkdirSync,
  mkdtempSync,
  openSync,
  readdirSync,
  readFileSync,
  readlinkSync,
  renameSync,
  rmSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import { afterEach, beforeEach, expect, test, vi } from 'vitest';
import { deferred } from '../../../holdfast/src/base/deferred.ts';
import * as sockets from '../../../holdfast/src/base/node/local-socket.ts';
import { damagedFile, missingFile } from '../../../holdfast/src/storage/file/errors.ts';
import {
  draftCheckpointFile,
  heldFile,
  SPARE_JOURNAL,
  segmentFile,
  segmentsIn,
  spareFile,
} from '../../../holdfast/src/storage/file/files.ts';
import { Journal } from '../../../holdfast/src/storage/file/journal/journal.ts';
import * as load from '../../../holdfast/src/storage/file/load.ts';
import { FileStore } from '../../../holdfast/src/storage/file/store.ts';
import { openFileKv } from '../../src/kv/file/kv.ts';
import type { TxnRequest } from '../../src/kv/model/transaction.ts';

vi.mock('../../../holdfast/src/storage/file/load.ts', async (original) => {
  const actual = await original<typeof load>();
  return { loadStore: vi.fn(actual.loadStore) };
});

vi.mock('../../../holdfast/src/base/node/local-socket.ts', async (original) => {
  const actual = await original<typeof sockets>();
  return { ...actual, probeSocket: vi.fn(actual.probeSocket) };
});

let directory: string;

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'holdfast-former-'));
});

afterEach(() => rmSync(directory, { recursive: true, force: true }));

async function openShared(): Promise<{ socket: string; close: () => Promise<void> }> {
  const kv = await openFileKv(directory, { role: 'shared' });
  return { socket: kv.socket.name, close: () => kv.close() };
}

function failsOnce(error: Error): void {
  vi.mocked(load.loadStore).mockRejectedValueOnce(error);
}

test.each([
  damagedFile('journal-1-2'),
  missingFile('journal-1-2'),
  Object.assign(new Error('ENOENT: checkpoint-1-0'), { code: 'ENOENT' }),
])('the successor of an owner that may live loads the store again: %s', async (error) => {
  const first = await openFileKv(directory, { role: 'shared' });
  failsOnce(error);
  const unresponsiveSocket = first.socket.name;
  const second = await openFileKv(directory, { role: 'shared', unresponsiveSocket });
  await first.close();
  await second.close();
});

test('an owner whose directory was moved away leaves a new store at its path alone', async () => {
  const path = join(directory, 'store');
  const put = (key: number): TxnRequest => ({
    success: [{ type: 'put', key: Uint8Array.of(key), value: new Uint8Array(600_000) }],
  });
  const former = await openFileKv(path);
  renameSync(path, join(directory, 'moved'));
  const successor = await openFileKv(path);
  for (let key = 1; key <= 5; key++) await successor.txn(put(key));
  // This write makes the former owner prepare its next segment, whose name the successor already uses.
  await expect(former.txn(put(9))).rejects.toThrow();
  await former.close();
  await successor.close();
  const reopened = await openFileKv(path);
  const all = { key: Uint8Array.of(1), end: Uint8Array.of(10), countOnly: true };
  expect((await reopened.range(all)).count).toBe(5);
  await reopened.close();
});

test('an owner whose directory was deleted writes no last checkpoint into a new store', async () => {
  const former = await openFileKv(directory);
  const value = new Uint8Array(1_000_000);
  for (let i = 0; i < 10; i++)
    await former.txn({ success: [{ type: 'put', key: Uint8Array.of(1), value }] });
  rmSync(directory, { recursive: true });
  await (await openFileKv(directory)).close();
  const spare = join(directory, spareFile(1));
  writeFileSync(spare, 'of the new store');
  await former.close();
  expect(readFileSync(spare).toString('latin1', 0, 100)).toBe('of the new store');
});

test.runIf(process.platform === 'linux')(
  'an owner changes only its own files, also between two checks of its ownership',
  async () => {
    const path = join(directory, 'store');
    const former = await openFileKv(path, { checkpointEveryBytes: 2 ** 20 });
    const put = { type: 'put', key: Uint8Array.of(1), value: new Uint8Array(400_000) } as const;
    const names = ['journal-0-1', 'journal-1-1'];
    const { removeBefore } = Journal.prototype;
    const removed = deferred<void>();
    // The process is stopped after its checkpoint, and the directory is replaced.
    const spy = vi.spyOn(Journal.prototype, 'removeBefore');
    spy.mockImplementationOnce(async function (this: Journal, first) {
      writeFileSync(join(path, names[0]!), '');
      renameSync(path, join(directory, 'moved'));
      mkdirSync(path);
      for (const name of names) writeFileSync(join(path, name), '');
      await removeBefore.call(this, first).finally(removed.resolve);
    });
    for (let i = 0; i < 3; i++) await former.txn({ success: [put] });
    await removed.promise;
    spy.mockRestore();
    await former.close();
    expect(readdirSync(path).sort()).toEqual(names);
  },
);

test('a former owner whose link was put back from a copy acknowledges nothing', async () => {
  const former = await openFileKv(directory, { role: 'shared' });
  const link = join(directory, 'owner-1');
  const record = readlinkSync(link);
  const unresponsiveSocket = former.socket.name;
  const successor = await openFileKv(directory, { role: 'shared', unresponsiveSocket });
  symlinkSync(record, link);
  await pause(50);
  const put = former.txn({ success: [{ type: 'put', key: Uint8Array.of(1) }] });
  await expect(put).rejects.toThrow('taken over');
  await former.close();
  await successor.close();
});

test.each([
  { deleted: /\.sock$/, when: 'before' },
  { deleted: /\.sock$|^owner-/, when: 'before' },
  { deleted: /^shared-/, when: 'after' },
])(
  'no later owner reuses the open file of one whose $deleted was deleted $when the takeover',
  async ({ deleted, when }) => {
    const former = await openFileKv(directory, { role: 'shared' });
    // It is stopped while it writes a checkpoint.
    const draft = join(directory, draftCheckpointFile(1));
    renameSync(join(directory, spareFile(1)), draft);
    const { ino } = statSync(draft);
    const fd = openSync(draft, 'r+');
    const names = (): string[] => readdirSync(directory);
    const remove = (): void => {
      for (const name of names()) if (deleted.test(name)) rmSync(join(directory, name));
    };
    const holderOfFile = (): string | undefined =>
      names().find((name) => lstatSync(join(directory, name)).ino === ino);
    const options = { unresponsiveSocket: former.socket.name, checkpointEveryBytes: 1 };
    if (when === 'before') remove();
    await (await openFileKv(directory, { ...options, checkpointEveryBytes: undefined })).close();
    if (when === 'after') remove();
    for (let i = 0; i < 2; i++) {
      const next = await openFileKv(directory, options);
      do await next.txn({ success: [{ type: 'put', key: Uint8Array.of(1) }] });
      while (segmentsIn(directory)[0]!.term < 3 + i);
      await next.close();
      expect([heldFile(1), undefined]).toContain(holderOfFile());
    }
    // It is forgotten when the last of its files has been replaced.
    expect(names().filter((name) => /^(former|held)-/.test(name))).toEqual([]);
    closeSync(fd);
    await former.close();
  },
);

test('a former owner starts no watch at its own last revision', async () => {
  const former = await openFileKv(directory, { role: 'shared' });
  const unresponsiveSocket = former.socket.name;
  const successor = await openFileKv(directory, { role: 'shared', unresponsiveSocket });
  await expect(former.watch({ key: Uint8Array.of(1) }).created).rejects.toThrow('taken over');
  await former.close();
  await successor.close();
});

test('an owner whose socket is not in the directory, as on Windows, is found alive', async () => {
  const { socket, close } = await openShared();
  rmSync(join(directory, socket));
  const probe = vi.mocked(sockets.probeSocket).mockClear();
  for (let i = 0; i < 2; i++) probe.mockResolvedValueOnce('alive');
  await expect(openShared()).rejects.toMatchObject({ code: 'store-in-use' });
  await close();
});

test('an owner that ends just after it was found alive is replaced', async () => {
  const { socket, close } = await openShared();
  await close();
  rmSync(join(directory, socket));
  vi.mocked(sockets.probeSocket).mockResolvedValueOnce('alive');
  await (await openShared()).close();
});

test('after an owner that has ended, damage is reported at once', async () => {
  await (await openFileKv(directory)).close();
  failsOnce(damagedFile('journal-1-2'));
  await expect(openFileKv(directory)).rejects.toMatchObject({ code: 'corrupt' });
});

test('a superfluous segment that is listed and then removed does not matter', async () => {
  await (await openFileKv(directory)).close();
  // A dangling link appears in the listing, but cannot be opened.
  symlinkSync('removed', join(directory, segmentFile({ term: 0, number: 1 })));
  await (await openFileKv(directory)).close();
});

test.each([
  ['emptied', new Uint8Array(0)],
  ['overwritten', new Uint8Array(2 ** 22).fill(1)],
])('a reserved segment that another program has %s is not used', async (_, content) => {
  await (await openFileKv(directory, { role: 'shared' })).close();
  writeFileSync(join(directory, SPARE_JOURNAL), content);
  const next = await openFileKv(directory);
  await next.txn({ success: [{ type: 'put', key: Uint8Array.of(1) }] });
  await next.close();
  expect(statSync(join(directory, segmentFile({ term: 2, number: 1 }))).size).toBe(2 ** 22);
  const last = await openFileKv(directory);
  expect((await last.range({ key: Uint8Array.of(1) })).count).toBe(1);
  await last.close();
});

test('a former owner records no epoch number in a new store at its path', async () => {
  const path = join(directory, 'store');
  const former = await openFileKv(path);
  const { record } = FileStore.prototype;
  const spy = vi.spyOn(FileStore.prototype, 'record');
  spy.mockImplementationOnce(function (this: FileStore, reached) {
    renameSync(path, join(directory, 'moved'));
    mkdirSync(path);
    record.call(this, reached);
  });
  await expect(former.raiseEpoch(9_000)).rejects.toThrow('taken over');
  spy.mockRestore();
  await former.close();
  expect(readdirSync(path)).toEqual([]);
});
