/** Tests crashes at hard-to-hit moments. The store must reopen with every acknowledged change. */
import { execSync } from 'node:child_process';
import {
  readFileSync,
  renameSync,
  rmSync,
  statSync,
  symlinkSync,
  writeFileSync,
  writeSync,
} from 'node:fs';
import { join } from 'node:path';
import { crc32 } from 'node:zlib';
import { afterEach, beforeEach, describe, expect, test, vi } from 'vitest';
import { temporaryDirectory } from '#support/directory.ts';
import { owning } from '#support/owning.ts';
import { eventually } from '#support/waiting.ts';
import { STORED_TOKENS } from '../../src/backend/directory/tokens.ts';
import { putUint32, utf8 } from '../../src/base/bytes.ts';
import { Checkpoints } from '../../src/storage/file/checkpoint/checkpoints.ts';
import { SPARE_JOURNAL, segmentFile, segmentsIn } from '../../src/storage/file/files.ts';
import {
  BATCH_HEAD,
  isTornEnd,
  SECTOR_BYTES,
  START,
  writeBatchHead,
} from '../../src/storage/file/journal/format.ts';
import { Journal, type JournalOptions } from '../../src/storage/file/journal/journal.ts';
import { recover } from '../../src/storage/file/journal/recovery.ts';
import { hasReservedSegment } from '../../src/storage/file/journal/segment.ts';
import { loadStore } from '../../src/storage/file/load.ts';
import { openStore } from '../../src/storage/file/open-store.ts';
import { Ownership } from '../../src/storage/file/owner.ts';
import { raiseProgressFile, readProgressFile } from '../../src/storage/file/progress-file.ts';
import { countRecords, fill, newestSegment, nextToken, open } from './stores.ts';

let directory: string;

beforeEach(() => {
  directory = temporaryDirectory();
});

afterEach(() => vi.restoreAllMocks());

/** Writes the store's current contents to a checkpoint, as its first owner would. */
async function checkpointNow(): Promise<void> {
  const { table, position } = await loadStore(directory);
  const start = { position, segment: segmentsIn(directory).at(-1)! };
  await new Checkpoints(directory, owning(1), async () => true).write(table, start);
}

describe('after a checkpoint on a full disk, a crash before the next segment exists', () => {
  beforeEach(async () => {
    const writer = await open(directory);
    await fill(writer, 3);
    await writer.close();
    const { table, position } = await loadStore(directory);
    const { term, number } = segmentsIn(directory).at(-1)!;
    const start = { position, segment: { term, number: number + 1 }, isSegmentPending: true };
    await new Checkpoints(directory, owning(term), async () => true).write(table, start);
  });

  test('keeps every record, even if the store is reopened twice', async () => {
    expect(await countRecords(directory)).toBe(3);
    expect(await countRecords(directory)).toBe(3);
  });

  test('loses nothing even if the previous segment is gone', async () => {
    rmSync(newestSegment(directory));
    expect(await countRecords(directory)).toBe(3);
  });
});

test('keeps rejecting a journal that is older than the progress file', async () => {
  const writer = await open(directory);
  await writer.write('k1');
  const older = readFileSync(newestSegment(directory));
  await writer.write('k2');
  await writer.close();
  writeFileSync(newestSegment(directory), older);
  const message = expect.stringContaining('come from an older copy');
  for (let start = 0; start < 3; start++) {
    await expect(open(directory)).rejects.toMatchObject({ code: 'corrupt', message });
  }
});

test('rejects a segment that is older than the checkpoint', async () => {
  const writer = await open(directory);
  await writer.write('k1');
  const older = readFileSync(newestSegment(directory));
  await writer.write('k2');
  await checkpointNow();
  await writer.close();
  writeFileSync(newestSegment(directory), older);
  await expect(open(directory)).rejects.toMatchObject({ code: 'corrupt' });
});

test('updates the progress file in the background, in case of a crash', async () => {
  await (await open(directory)).write('k0');
  const recorded = (): number => readProgressFile(directory)!.sequence;
  const atFirst = recorded();
  const { position } = await loadStore(directory);
  expect(atFirst).toBeLessThan(position.sequence);
  await vi.waitFor(() => expect(recorded()).toBe(position.sequence), 5_000);
});

test("a paused owner that resumes can't roll back the position in the progress file", () => {
  raiseProgressFile(directory, 1, { term: 1, sequence: 7 });
  const before = readFileSync(join(directory, 'epoch'), 'utf8');
  raiseProgressFile(directory, 2, { term: 2, sequence: 9 });
  const after = readFileSync(join(directory, 'epoch'), 'utf8');
  // Each owner writes to its own line, so the second owner left the first owner's line alone.
  const line = (text: string, at: number): string => text.split('\n')[at]!;
  expect(line(after, 1)).toBe(line(before, 1));
  expect(line(after, 2)).not.toBe(line(before, 2));
  raiseProgressFile(directory, 1, { sequence: 8 });
  expect(readProgressFile(directory)).toEqual({
    term: 2,
    sequence: 9,
    lastToken: 0,
  });
});

test("a value that looks like a journal batch isn't mistaken for one after a torn write", () => {
  const file = new Uint8Array(4 * SECTOR_BYTES);
  const options = { term: 1, previous: START, segmentBytes: file.length, salt: 5, isLast: false };
  writeBatchHead(file.subarray(SECTOR_BYTES), BATCH_HEAD, options);
  expect(isTornEnd(file, 0, 6)).toBe(true);
  expect(isTornEnd(file, 0, 5)).toBe(false);
});

/** A client can store a value that looks like a batch. */
function forgeBatch(place: Uint8Array, version: number): void {
  writeBatchHead(place, BATCH_HEAD, {
    term: 1,
    previous: START,
    segmentBytes: 1,
    salt: 6,
    isLast: false,
  });
  place[7] = version;
  putUint32(place, 0, crc32(place.subarray(4, BATCH_HEAD)));
}

function journalOptions(term: number): JournalOptions {
  return {
    path: directory,
    directory,
    ownership: owning(term),
    salt: 5,
    segmentBytes: 2 ** 14,
    areFormerOwnersGone: async () => false,
  };
}

test.each([
  ['in the first segment', async () => {}],
  ['in the next segment', (journal: Journal) => journal.makeRoom(2 ** 14)],
  ['in a segment that was recycled on a full disk', (journal: Journal) => journal.restart()],
])(
  "a torn batch %s isn't treated as corruption, whatever values it held",
  async (_, changeSegment) => {
    const options = journalOptions(1);
    const journal = await Journal.open(options, START);
    await changeSegment(journal);
    const { position, segment } = journal;
    const path = join(directory, segmentFile(segment));
    const at = statSync(path).size - SECTOR_BYTES - journal.roomBytes;
    const batch = new Uint8Array(4 * SECTOR_BYTES);
    forgeBatch(batch.subarray(2 * SECTOR_BYTES), 1);
    forgeBatch(batch.subarray(3 * SECTOR_BYTES), 2);
    const fd = journal.write(batch, batch.length);
    // Simulate a power failure before the batch's first sector reaches the disk.
    writeSync(fd, new Uint8Array(SECTOR_BYTES), 0, SECTOR_BYTES, at);
    await journal.close();
    expect(await recover(directory, { position, segment }, () => {})).toMatchObject({ position });
  },
);

test("closing a journal waits until the next owner's segment is reserved", async () => {
  await (await Journal.open(journalOptions(1), START)).close();
  expect(hasReservedSegment(directory)).toBe(true);
});

test("rejects a journal segment that claims to follow a newer owner's segment", async () => {
  const options = journalOptions(2);
  await (await Journal.open(options, { term: 3, sequence: 1, sum: 1 })).close();
  const start = { position: START, segment: { term: 1, number: 1 } };
  await expect(recover(directory, start, () => {})).rejects.toThrow('journal-2-1 is damaged');
});

test('an exception in the middle of a commit leaves none of its changes on disk', async () => {
  const options = { quotaBytes: 2 ** 24, usualRequestBytes: 2 ** 15, tokens: STORED_TOKENS };
  const { store } = await openStore(directory, options);
  await store.commit((table) => table.put(utf8('whole'), utf8('v')));
  const half = store.commit((table) => {
    table.put(utf8('half'), utf8('v'));
    throw new Error('a bug');
  });
  await expect(half).rejects.toMatchObject({
    code: 'internal',
    message: expect.stringContaining('stopped the store'),
  });
  await store.close();
  const { table } = await loadStore(directory);
  expect([table.get(utf8('whole')), table.get(utf8('half'))]).toEqual([utf8('v'), undefined]);
});

test('a store can still be closed after a disk failure during a write', async () => {
  const writer = await open(directory, { syncThread: 'pool' });
  await writer.write('k1');
  vi.spyOn(Ownership.prototype, 'ensureOwned').mockImplementation(() => {
    throw new Error('EIO');
  });
  await expect(writer.write('k2')).rejects.toMatchObject({ code: 'storage-failed' });
  await writer.close();
});

test('a store stops if its journal is deleted', async () => {
  const writer = await open(directory);
  await writer.write('k0');
  rmSync(newestSegment(directory));
  await expect(
    eventually(() => writer.write('more').then(() => false), 'an error'),
  ).rejects.toMatchObject({
    code: 'storage-failed',
    message: expect.stringContaining('deleted, moved, or replaced'),
  });
});

test('a store acknowledges nothing after its directory is swapped for a copy', async () => {
  const writer = await open(join(directory, 'a'));
  await writer.write('k0');
  execSync('mv a b && cp -a b a', { cwd: directory });
  await expect(writer.write('k1')).rejects.toMatchObject({ code: 'storage-failed' });
});

test('a store stops without crashing the process if its directory becomes unreachable', async () => {
  const path = join(directory, 'store');
  const writer = await open(path);
  await writer.write('k0');
  renameSync(path, join(directory, 'moved'));
  // A path through this link fails with an error other than "file not found".
  symlinkSync(path, path);
  await expect(writer.write('k1')).rejects.toMatchObject({ code: 'storage-failed' });
});

test('ignores an obsolete segment that is removed after it was listed', async () => {
  await nextToken(directory);
  // A dangling link appears in the listing, but can't be opened.
  symlinkSync('removed', join(directory, segmentFile({ term: 0, number: 1 })));
  await expect(nextToken(directory)).resolves.toBeGreaterThan(0);
});

test.each([
  ['emptied', new Uint8Array(0)],
  ['overwritten', new Uint8Array(2 ** 17).fill(1)],
])("doesn't use a reserved segment that another program has %s", async (_, content) => {
  await nextToken(directory);
  const { size } = statSync(join(directory, SPARE_JOURNAL));
  expect(size).toBe(2 ** 17);
  writeFileSync(join(directory, SPARE_JOURNAL), content);
  const next = await open(directory);
  await next.write('k0');
  await next.close();
  expect(statSync(join(directory, segmentFile({ term: 2, number: 1 }))).size).toBe(size);
  expect(await countRecords(directory)).toBe(1);
});
