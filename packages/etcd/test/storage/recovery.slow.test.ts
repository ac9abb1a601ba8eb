/** Tests crashes at hard-to-hit moments. The store must reopen with every acknowledged change. */
import {
  closeSync,
  cpSync,
  mkdtempSync,
  openSync,
  readFileSync,
  renameSync,
  rmSync,
  statSync,
  symlinkSync,
  writeFileSync,
  writeSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { crc32 } from 'node:zlib';
import { afterEach, beforeEach, describe, expect, test, vi } from 'vitest';
import { owning } from '../../../../test/support/owning.ts';
import { eventually } from '../../../../test/support/waiting.ts';
import { putUint32, utf8 } from '../../../holdfast/src/base/bytes.ts';
import { ManualClock } from '../../../holdfast/src/base/clock.ts';
import { restore } from '../../../holdfast/src/cli/store/formats.ts';
import { epochNumberByClock } from '../../../holdfast/src/model/new-epoch.ts';
import type { Token } from '../../../holdfast/src/model/token.ts';
import { Checkpoints } from '../../../holdfast/src/storage/file/checkpoint/checkpoints.ts';
import {
  checkpointsIn,
  draftCheckpointFile,
  segmentFile,
  segmentsIn,
  spareFile,
} from '../../../holdfast/src/storage/file/files.ts';
import {
  BATCH_HEAD,
  isTornEnd,
  SECTOR_BYTES,
  START,
  writeBatchHead,
} from '../../../holdfast/src/storage/file/journal/format.ts';
import {
  Journal,
  type JournalOptions,
} from '../../../holdfast/src/storage/file/journal/journal.ts';
import { recover } from '../../../holdfast/src/storage/file/journal/recovery.ts';
import { hasReservedSegment } from '../../../holdfast/src/storage/file/journal/segment.ts';
import { loadStore } from '../../../holdfast/src/storage/file/load.ts';
import { openStore } from '../../../holdfast/src/storage/file/open-store.ts';
import { Ownership } from '../../../holdfast/src/storage/file/owner.ts';
import {
  raiseProgressFile,
  readProgressFile,
} from '../../../holdfast/src/storage/file/progress-file.ts';
import { SERVER_FORMAT } from '../../src/kv/file/format.ts';
import { type FileKv, openFileKv } from '../../src/kv/file/kv.ts';
import { tokenAt } from '../../src/kv/model/token.ts';

const SIZES = { quotaBytes: 2 ** 24, requestBytesMax: 2 ** 20 };
let directory: string;

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'holdfast-recovery-'));
});

afterEach(() => {
  vi.restoreAllMocks();
  rmSync(directory, { recursive: true, force: true });
});

async function put(kv: FileKv, name: string): Promise<void> {
  await kv.txn({ success: [{ type: 'put', key: utf8(name), value: utf8('v') }] });
}

async function countKeys(): Promise<number> {
  const kv = await openFileKv(directory);
  const { count } = await kv.range({ key: utf8('k'), end: utf8('l'), countOnly: true });
  await kv.close();
  return count;
}

/** The state on a full disk, where the next segment reuses the current one after the checkpoint. */
async function writeCheckpointBeforeSegment(): Promise<void> {
  const { table, position } = await loadStore(directory, SERVER_FORMAT);
  const { term, number } = segmentsIn(directory).at(-1)!;
  const mark = { position, segment: { term, number: number + 1 }, isSegmentPending: true };
  await new Checkpoints(directory, owning(term), async () => true).write(table, mark);
}

test('a crash between a checkpoint on a full disk and the segment behind it', async () => {
  const kv = await openFileKv(directory);
  for (let i = 0; i < 3; i++) await put(kv, `k${i}`);
  await kv.close();
  await writeCheckpointBeforeSegment();
  expect(await countKeys()).toBe(3);
  expect(await countKeys()).toBe(3);
});

test('the same where the segment before is gone, too', async () => {
  const kv = await openFileKv(directory);
  await put(kv, 'k');
  await kv.close();
  await writeCheckpointBeforeSegment();
  rmSync(join(directory, segmentFile(segmentsIn(directory).at(-1)!)));
  expect(await countKeys()).toBe(1);
});

test('a checkpoint that a paused owner publishes after its successor starts', async () => {
  const first = await openFileKv(directory, { role: 'shared' });
  await put(first, 'k1');
  const { table, position } = await loadStore(directory, SERVER_FORMAT);
  const mark = { position, segment: segmentsIn(directory).at(-1)! };
  const second = await openFileKv(directory, {
    role: 'shared',
    unresponsiveSocket: first.socket.name,
  });
  await put(second, 'k2');
  await new Checkpoints(directory, owning(1), async () => false).write(table, mark);
  expect(checkpointsIn(directory).at(-1)).toMatchObject({ term: 1 });
  await put(second, 'k3');
  await first.close();
  await second.close();
  expect(await countKeys()).toBe(3);
});

test('an owner that was replaced refuses its writes, and can be closed', async () => {
  const first = await openFileKv(directory, { role: 'shared' });
  const second = await openFileKv(directory, {
    role: 'shared',
    unresponsiveSocket: first.socket.name,
  });
  await expect(put(first, 'k')).rejects.toMatchObject({ code: 'unavailable' });
  await first.close();
  await put(second, 'k');
  await second.close();
  expect(await countKeys()).toBe(1);
});

test('an owner whose socket was deleted by hand damages nothing that its successor wrote', async () => {
  const first = await openFileKv(directory);
  // While the former owner writes a checkpoint, it has this file open, under this name.
  const draft = join(directory, draftCheckpointFile(1));
  renameSync(join(directory, spareFile(1)), draft);
  const file = openSync(draft, 'r+');
  rmSync(join(directory, first.socket.name));
  const second = await openFileKv(directory, { checkpointEveryBytes: 1 });
  for (let i = 0; i < 10; i++) await put(second, `k${i}`);
  await second.close();
  await first.close();
  writeSync(file, new Uint8Array(SECTOR_BYTES).fill(1), 0, SECTOR_BYTES, 0);
  closeSync(file);
  expect(await countKeys()).toBe(10);
});

test('a disk failure during a write does not prevent the store from closing', async () => {
  const kv = await openFileKv(directory, { syncThread: 'pool' });
  await put(kv, 'k');
  vi.spyOn(Ownership.prototype, 'ensureOwned').mockImplementation(() => {
    throw new Error('EIO');
  });
  await expect(put(kv, 'k2')).rejects.toMatchObject({ outcome: 'unknown' });
  await kv.close();
});

test('an older copy of the data beside the present file "epoch" is refused, again and again', async () => {
  const kv = await openFileKv(directory, { checkpointEveryBytes: 2 ** 30 });
  await put(kv, 'k1');
  const older = segmentsIn(directory).map((name) => join(directory, segmentFile(name)));
  const contents = older.map((path) => readFileSync(path));
  await put(kv, 'k2');
  await kv.close();
  for (const [i, path] of older.entries()) writeFileSync(path, contents[i]!);
  const message = expect.stringContaining('come from an older copy');
  for (let start = 0; start < 3; start++) {
    await expect(openFileKv(directory)).rejects.toMatchObject({ code: 'corrupt', message });
  }
});

test('progress is recorded within a second, in case of a crash', async () => {
  const kv = await openFileKv(directory);
  await put(kv, 'k');
  const { position } = await loadStore(directory, SERVER_FORMAT);
  const noted = (): number => readProgressFile(directory)!.sequence;
  expect(noted()).toBeLessThan(position.sequence);
  await vi.waitFor(() => expect(noted()).toBe(position.sequence), 5_000);
  await kv.close();
});

test('a former owner that was stopped while it wrote "epoch" undoes nothing', () => {
  raiseProgressFile(directory, 1, { epochNumber: 0, term: 1, sequence: 7 });
  const before = readFileSync(join(directory, 'epoch'), 'utf8');
  raiseProgressFile(directory, 2, { epochNumber: 3, term: 2, sequence: 9 });
  const after = readFileSync(join(directory, 'epoch'), 'utf8');
  // The line that the first owner was about to write.
  const line = (text: string, at: number): string => text.split('\n')[at]!;
  expect(line(after, 1)).toBe(line(before, 1));
  expect(line(after, 2)).not.toBe(line(before, 2));
  raiseProgressFile(directory, 1, { sequence: 8 });
  expect(readProgressFile(directory)).toEqual({
    epochNumber: 3,
    term: 2,
    sequence: 9,
    revision: 0,
  });
});

test('a copy of a batch in a value does not look like a later batch when the one around it is torn', () => {
  const file = new Uint8Array(4 * SECTOR_BYTES);
  const options = { term: 1, previous: START, segmentBytes: file.length, salt: 5, isLast: false };
  writeBatchHead(file.subarray(SECTOR_BYTES), BATCH_HEAD, options);
  expect(isTornEnd(file, 0, 6)).toBe(true);
  expect(isTornEnd(file, 0, 5)).toBe(false);
});

/** A value that a client can store, and that looks like a batch. */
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
  ['in the segment that a full disk allows', (journal: Journal) => journal.restart()],
])('a torn batch is no damage, whatever clients had written: %s', async (_, changeSegment) => {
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
  // The power fails before its first sector is on the disk.
  writeSync(fd, new Uint8Array(SECTOR_BYTES), 0, SECTOR_BYTES, at);
  await journal.close();
  expect(await recover(directory, { position, segment }, () => {})).toMatchObject({ position });
});

test('closing a journal waits until the segment of the next owner is reserved', async () => {
  const options = { ...journalOptions(1), isShared: true };
  await (await Journal.open(options, START)).close();
  expect(hasReservedSegment(directory)).toBe(true);
});

test('a segment that is older than the checkpoint behind it is refused', async () => {
  const kv = await openFileKv(directory, { checkpointEveryBytes: 2 ** 30 });
  await put(kv, 'k1');
  const segment = join(directory, segmentFile(segmentsIn(directory).at(-1)!));
  const older = readFileSync(segment);
  await put(kv, 'k2');
  const { table, position } = await loadStore(directory, SERVER_FORMAT);
  const mark = { position, segment: segmentsIn(directory).at(-1)! };
  await new Checkpoints(directory, owning(1), async () => true).write(table, mark);
  await kv.close();
  writeFileSync(segment, older);
  await expect(openFileKv(directory)).rejects.toMatchObject({ code: 'corrupt' });
});

test('a journal that continues from a later owner is refused', async () => {
  const options = journalOptions(2);
  await (await Journal.open(options, { term: 3, sequence: 1, sum: 1 })).close();
  const start = { position: START, segment: { term: 1, number: 1 } };
  await expect(recover(directory, start, () => {})).rejects.toThrow('journal-2-1 is damaged');
});

describe('a lease that is not renewed', () => {
  const TTL_MS = 10_000;
  /** A machine whose uptime and wall clock can be changed independently. */
  class Machine extends ManualClock {
    restartedAtMs = 0;
    setByMs = 0;
    override uptime = (): number => this.now() - this.restartedAtMs;
    override wall = (): number => 1_750_000_000_000 + this.now() + this.setByMs;
  }

  async function hold(clock: Machine): Promise<() => Promise<boolean>> {
    const kv = await openFileKv(directory, { clock });
    const { id } = await kv.grantLease({ ttlMs: TTL_MS });
    await kv.close();
    return async () => {
      const next = await openFileKv(directory, { clock });
      const isAlive = next.leaseInfo(id).then(
        () => true,
        () => false,
      );
      await isAlive.finally(() => next.close());
      return isAlive;
    };
  }

  test('ends although every process stops after a moment', async () => {
    const clock = new Machine();
    const isAlive = await hold(clock);
    for (let i = 0; i < 5; i++) {
      expect(await isAlive()).toBe(true);
      clock.advance(TTL_MS / 5);
    }
    expect(await isAlive()).toBe(false);
  });

  test('does not end early when one clock jumps, or the machine restarts', async () => {
    const clock = new Machine();
    const isAlive = await hold(clock);
    expect(await isAlive()).toBe(true);
    clock.setByMs = 86_400_000;
    expect(await isAlive()).toBe(true);
    clock.setByMs = 0;
    clock.restartedAtMs = -86_400_000;
    expect(await isAlive()).toBe(true);
    clock.restartedAtMs = clock.now();
    clock.advance(TTL_MS / 2);
    expect(await isAlive()).toBe(true);
  });

  test.each([
    ['the machine restarted', { restartedAtMs: 0 }],
    ['the wall clock was set back', { setByMs: -86_400_000 }],
  ])('ends although %s, and every run since was short', async (_, change) => {
    const clock = new Machine();
    clock.restartedAtMs = -86_400_000;
    const isAlive = await hold(clock);
    expect(await isAlive()).toBe(true);
    Object.assign(clock, change);
    for (let i = 0; i < 5; i++) {
      expect(await isAlive()).toBe(true);
      clock.advance(TTL_MS / 5);
    }
    expect(await isAlive()).toBe(false);
  });

  test('gets its full TTL back when renewed, even after a restart', async () => {
    const clock = new Machine();
    const first = await openFileKv(directory, { clock });
    const { id } = await first.grantLease({ ttlMs: TTL_MS });
    await first.close();
    for (let i = 0; i < 3; i++) {
      const kv = await openFileKv(directory, { clock });
      await kv.keepAlive(id);
      await kv.close();
      clock.advance(TTL_MS - 1);
    }
    const last = await openFileKv(directory, { clock });
    expect(await last.operator.leases()).toEqual([id]);
    await last.close();
  });
});

test('restoring one backup on two machines never issues the same token twice', async () => {
  const origin = await openFileKv(directory);
  await put(origin, 'k');
  const backup: Uint8Array[] = [];
  for await (const chunk of origin.operator.backup()) backup.push(chunk.slice());
  await origin.close();
  const clock = new ManualClock();
  const grantAfterRestore = async (machine: string): Promise<Token> => {
    const path = join(directory, machine);
    await restore(backup, path, { clock });
    const kv = await openFileKv(path, { clock });
    await put(kv, 'lock');
    const { header } = await kv.range({ key: utf8('lock') });
    await kv.close();
    return tokenAt(header, header.revision);
  };
  const first = await grantAfterRestore('first');
  // Control: with the clock frozen, a second restore issues the same token.
  expect(await grantAfterRestore('copy')).toBe(first);
  clock.advance(1_000);
  expect(await grantAfterRestore('second')).toBeGreaterThan(first);
});

test('two restores repeat no token, although the store once had a clock that was ahead', async () => {
  const clock = new ManualClock();
  const ahead = { clock: new ManualClock({ wallMs: clock.wall() + 365 * 86_400_000 }) };
  await (await openFileKv(join(directory, 'origin'), ahead)).close();
  await using origin = await openFileKv(join(directory, 'origin'), ahead);
  await put(origin, 'k');
  const backup: Uint8Array[] = [];
  for await (const chunk of origin.operator.backup()) backup.push(chunk.slice());
  const first = await restore(backup, join(directory, 'first'), { clock });
  clock.advance(1_000);
  const second = await restore(backup, join(directory, 'second'), { clock });
  expect([second.epochNumber, second.revision - first.revision]).toEqual([
    first.epochNumber,
    100_000,
  ]);
});

describe('a copy without the file "epoch" repeats no token', () => {
  /** A copy, and the last token that the original has granted since. Its epoch number follows from the clock. */
  async function makeCopy(backup: Uint8Array[]): Promise<{ copy: string; last: Token }> {
    const [path, copy] = [join(directory, 'original'), join(directory, 'copy')];
    await restore(backup, path);
    await grant(path);
    cpSync(path, copy, { recursive: true, filter: (name) => !/epoch$|owner-|sock$/.test(name) });
    return { copy, last: await grant(path) };
  }

  async function grant(path: string): Promise<Token> {
    const kv = await openFileKv(path);
    await put(kv, 'lock');
    const { revision } = (await kv.status()).header;
    await kv.close();
    return revision;
  }

  async function makeBackup(): Promise<Uint8Array[]> {
    const kv = await openFileKv(join(directory, 'first'));
    await put(kv, 'k');
    const backup: Uint8Array[] = [];
    for await (const chunk of kv.operator.backup()) backup.push(chunk.slice());
    await kv.close();
    return backup;
  }

  test.each([
    ['an opening', (copy: string) => openFileKv(copy)],
    ['a restore', (copy: string, backup: Uint8Array[]) => restore(backup, copy)],
  ])('after %s that failed before its new epoch was durable', async (_, fail) => {
    const backup = await makeBackup();
    const { copy, last } = await makeCopy(backup);
    const write = vi.spyOn(Checkpoints.prototype, 'write').mockRejectedValueOnce(new Error('EIO'));
    await expect(fail(copy, backup)).rejects.toThrow('EIO');
    write.mockRestore();
    expect(await grant(copy)).toBeGreaterThan(last);
  });

  test('and its new epoch number follows from the clock of the store', async () => {
    const { copy } = await makeCopy(await makeBackup());
    const wallMs = Date.UTC(2040, 0, 1);
    const kv = await openFileKv(copy, { clock: new ManualClock({ wallMs }) });
    const { epochNumber } = (await kv.status()).header;
    await kv.close();
    expect(epochNumber).toBe(epochNumberByClock(wallMs));
  });
});

test('a fault in the middle of a change leaves nothing of it on the disk', async () => {
  const kv = await openFileKv(directory);
  await put(kv, 'k');
  await kv.close();
  const { store, socket } = await openStore(directory, { ...SIZES, format: SERVER_FORMAT });
  const half = store.commit((table) => {
    table.put(utf8('half'), utf8('v'));
    throw new Error('a fault');
  });
  await expect(half).rejects.toMatchObject({ code: 'internal', details: { isStopped: true } });
  await store.close().catch(() => {});
  await socket.close();
  const { table } = await loadStore(directory, SERVER_FORMAT);
  expect(table.get(utf8('half'))).toBeUndefined();
});

test('a store whose journal was deleted stops', async () => {
  const kv = await openFileKv(directory);
  await put(kv, 'k');
  rmSync(join(directory, segmentFile(segmentsIn(directory).at(-1)!)));
  await expect(
    eventually(() => put(kv, 'more').then(() => false), 'an error'),
  ).rejects.toMatchObject({
    code: 'storage-failed',
    message: expect.stringContaining('deleted, moved, or replaced'),
  });
  await kv.close().catch(() => {});
});

test('a store whose directory can no longer be reached stops, and does not end its process', async () => {
  const kv = await openFileKv(directory);
  await put(kv, 'k');
  const moved = `${directory}-moved`;
  renameSync(directory, moved);
  // A path through this link fails with an error other than "file not found".
  symlinkSync(directory, directory);
  try {
    await expect(put(kv, 'k')).rejects.toMatchObject({ code: 'storage-failed' });
  } finally {
    rmSync(directory);
    renameSync(moved, directory);
    await kv.close().catch(() => {});
  }
});

test('owners that end right after their start do not fill the disk', async () => {
  const stores = [await openFileKv(directory, { role: 'shared' })];
  await put(stores[0]!, 'k');
  for (let i = 0; i < 20; i++) {
    const unresponsiveSocket = stores.at(-1)!.socket.name;
    stores.push(await openFileKv(directory, { role: 'shared', unresponsiveSocket }));
  }
  expect(segmentsIn(directory).length).toBeLessThanOrEqual(8);
  for (const kv of stores) await kv.close().catch(() => {});
  expect(await countKeys()).toBe(1);
});
