/**
 * Tests taking over a store while its previous owner is still running. That owner can briefly make
 * files look corrupt or missing, and it can still write to the files that it has open.
 */
import {
  closeSync,
  existsSync,
  lstatSync,
  mkdirSync,
  openSync,
  readdirSync,
  readFileSync,
  readlinkSync,
  renameSync,
  rmSync,
  statSync,
  symlinkSync,
  writeFileSync,
  writeSync,
} from 'node:fs';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import { afterEach, beforeEach, describe, expect, onTestFinished, test, vi } from 'vitest';
import { temporaryDirectory } from '#support/directory.ts';
import { owning } from '#support/owning.ts';
import * as sockets from '../../src/base/node/local-socket.ts';
import { Checkpoints } from '../../src/storage/file/checkpoint/checkpoints.ts';
import { damagedFile, missingFile } from '../../src/storage/file/errors.ts';
import {
  checkpointsIn,
  draftCheckpointFile,
  heldFile,
  SPARE_JOURNAL,
  segmentsIn,
  spareFile,
} from '../../src/storage/file/files.ts';
import { SECTOR_BYTES } from '../../src/storage/file/journal/format.ts';
import { Journal } from '../../src/storage/file/journal/journal.ts';
import * as segment from '../../src/storage/file/journal/segment.ts';
import * as load from '../../src/storage/file/load.ts';
import { ownerOf } from '../../src/storage/file/owner.ts';
import { FileStore } from '../../src/storage/file/store.ts';
import { countRecords, fill, nextToken, open, takeOver } from './stores.ts';

vi.mock('../../src/storage/file/load.ts', async (original) => {
  const actual = await original<typeof load>();
  return { ...actual, loadStore: vi.fn(actual.loadStore) };
});

vi.mock('../../src/base/node/local-socket.ts', async (original) => {
  const actual = await original<typeof sockets>();
  return { ...actual, probeSocket: vi.fn(actual.probeSocket) };
});

vi.mock('../../src/storage/file/journal/segment.ts', async (original) => {
  const actual = await original<typeof segment>();
  return { ...actual, writeZeros: vi.fn(actual.writeZeros) };
});

let directory: string;

beforeEach(() => {
  directory = temporaryDirectory();
});

afterEach(() => vi.restoreAllMocks());

const TAKEN_OVER = { code: 'unavailable', message: expect.stringContaining('taken over') };

/** Opens the spare file under the name that it has while the first owner writes a checkpoint. */
function startCheckpoint(): { readonly fd: number; readonly ino: number } {
  const draft = join(directory, draftCheckpointFile(1));
  renameSync(join(directory, spareFile(1)), draft);
  const fd = openSync(draft, 'r+');
  onTestFinished(() => closeSync(fd));
  return { fd, ino: statSync(draft).ino };
}

describe("a store's new owner", () => {
  test.each([
    damagedFile('journal-1-2'),
    missingFile('journal-1-2'),
    Object.assign(new Error('ENOENT: checkpoint-1-0'), { code: 'ENOENT' }),
  ])(
    'retries loading the store after an error that a live previous owner could cause: %s',
    async (error) => {
      await (await open(directory)).write('k0');
      vi.mocked(load.loadStore).mockRejectedValueOnce(error);
      expect((await (await takeOver(directory)).versions('k')).size).toBe(1);
    },
  );

  test('reports corruption right away if the previous owner has exited', async () => {
    await nextToken(directory);
    vi.mocked(load.loadStore).mockRejectedValueOnce(damagedFile('journal-1-2'));
    await expect(open(directory)).rejects.toMatchObject({ code: 'corrupt' });
  });

  test("doesn't replace a live owner whose socket is outside the directory, as on Windows", async () => {
    await open(directory);
    rmSync(join(directory, ownerOf(directory)!.socket));
    for (let i = 0; i < 2; i++) vi.mocked(sockets.probeSocket).mockResolvedValueOnce('alive');
    await expect(open(directory)).rejects.toMatchObject({ code: 'store-in-use' });
  });

  test('replaces an owner that exits just after it was found alive', async () => {
    await nextToken(directory);
    rmSync(join(directory, ownerOf(directory)!.socket));
    vi.mocked(sockets.probeSocket).mockResolvedValueOnce('alive');
    await open(directory);
    expect(ownerOf(directory)?.term).toBe(2);
  });

  test('responds before the disk space for its checkpoints is reserved', async () => {
    await (await open(directory)).write('k0');
    await vi.waitFor(() => expect(existsSync(join(directory, SPARE_JOURNAL))).toBe(true));
    const filling = Promise.withResolvers<void>();
    const { writeZeros } = await vi.importActual<typeof segment>(
      '../../src/storage/file/journal/segment.ts',
    );
    const stalled = vi.mocked(segment.writeZeros).mockClear();
    stalled.mockImplementation((...args) => filling.promise.then(() => writeZeros(...args)));
    try {
      await (await takeOver(directory)).write('k1');
      await vi.waitFor(() => expect(stalled).toHaveBeenCalled());
    } finally {
      filling.resolve();
    }
  });

  test("doesn't fill the disk when many owners in a row are replaced right after they start", async () => {
    const owners = [await open(directory)];
    await owners[0]!.write('k0');
    for (let i = 0; i < 20; i++) owners.push(await takeOver(directory));
    expect(segmentsIn(directory).length).toBeLessThanOrEqual(8);
    for (const owner of owners) await owner.close();
    expect(await countRecords(directory)).toBe(1);
  });

  test.each([
    { deleted: /\.sock$/, when: 'before' },
    { deleted: /\.sock$|^owner-/, when: 'before' },
    { deleted: /^shared-/, when: 'after' },
  ])(
    'never recycles a file that a paused owner has open, even if $deleted was deleted $when the takeover',
    async ({ deleted, when }) => {
      await open(directory);
      const unresponsiveSocket = ownerOf(directory)!.socket;
      const { ino } = startCheckpoint();
      const names = (): string[] => readdirSync(directory);
      const remove = (): void => {
        for (const name of names()) if (deleted.test(name)) rmSync(join(directory, name));
      };
      const nameOfFile = (): string | undefined =>
        names().find((name) => lstatSync(join(directory, name)).ino === ino);
      if (when === 'before') remove();
      await (await open(directory, { unresponsiveSocket })).close();
      if (when === 'after') remove();
      for (let i = 0; i < 2; i++) {
        const next = await open(directory, { unresponsiveSocket, checkpointEveryBytes: 1 });
        do await next.write('k0');
        while (segmentsIn(directory)[0]!.term < 3 + i);
        await next.close();
        expect([heldFile(1), undefined]).toContain(nameOfFile());
      }
      // The paused owner's marker files are removed once the last of its files has been replaced.
      expect(names().filter((name) => /^(former|held)-/.test(name))).toEqual([]);
    },
  );
});

describe("a store's owner that has been replaced", () => {
  test('rejects reads, writes, and change streams with the same error, and can be closed', async () => {
    const former = await open(directory);
    await former.write('k0');
    const successor = await takeOver(directory);
    await expect(former.write('k1')).rejects.toMatchObject(TAKEN_OVER);
    await expect(former.versions('k')).rejects.toMatchObject(TAKEN_OVER);
    const updates = former.owner.follow('followRecords', 'k', new AbortController().signal);
    await expect(updates[Symbol.asyncIterator]().next()).rejects.toMatchObject(TAKEN_OVER);
    await former.close();
    await successor.write('k2');
    await successor.close();
    expect([...(await (await open(directory)).versions('k')).keys()]).toEqual([0, 2]);
  });

  test('acknowledges nothing even if its ownership symlink is restored', async () => {
    const former = await open(directory);
    const link = join(directory, 'owner-1');
    const target = readlinkSync(link);
    await takeOver(directory);
    symlinkSync(target, link);
    await pause(50);
    await expect(former.write('k0')).rejects.toMatchObject(TAKEN_OVER);
  });

  test("doesn't hide its successor's writes by publishing a late checkpoint", async () => {
    const former = await open(directory);
    await former.write('k1');
    const { table, position } = await load.loadStore(directory);
    const start = { position, segment: segmentsIn(directory).at(-1)! };
    const successor = await takeOver(directory);
    await successor.write('k2');
    await new Checkpoints(directory, owning(1), async () => false).write(table, start);
    expect(checkpointsIn(directory).at(-1)).toEqual({ term: 1, sequence: position.sequence });
    await successor.write('k3');
    await former.close();
    await successor.close();
    expect(await countRecords(directory)).toBe(3);
  });

  test("can't damage its successor's files after its socket was deleted by hand", async () => {
    const former = await open(directory);
    const { fd } = startCheckpoint();
    rmSync(join(directory, ownerOf(directory)!.socket));
    const successor = await open(directory, { checkpointEveryBytes: 1 });
    await fill(successor, 10);
    await successor.close();
    await former.close();
    writeSync(fd, new Uint8Array(SECTOR_BYTES).fill(1), 0, SECTOR_BYTES, 0);
    expect(await countRecords(directory)).toBe(10);
  });
});

describe('an owner whose directory was replaced', () => {
  let path: string;
  const moveAway = (): void => renameSync(path, join(directory, 'moved'));

  beforeEach(() => {
    path = join(directory, 'store');
  });

  test("doesn't create segments in the new store", async () => {
    const former = await open(path);
    await former.write('first');
    moveAway();
    const successor = await open(path);
    await fill(successor, 5, 30_000);
    // This write makes the old owner prepare its next segment, whose name the new store already uses.
    await expect(former.write('k9', 'x'.repeat(30_000))).rejects.toThrow();
    await former.close();
    await successor.close();
    expect(await countRecords(path)).toBe(5);
  });

  test("doesn't write its final checkpoint into the new store", async () => {
    const former = await open(path);
    for (let i = 0; i < 3; i++) await former.write('k0', 'x'.repeat(1_000_000));
    // The owner prepares its next segment in the background, so a file can appear during the removal.
    await vi.waitFor(() => rmSync(path, { recursive: true }));
    await nextToken(path);
    const spare = join(path, spareFile(1));
    writeFileSync(spare, 'of the new store');
    await former.close();
    expect(readFileSync(spare).toString('latin1', 0, 100)).toBe('of the new store');
  });

  test.runIf(process.platform === 'linux')(
    "doesn't delete the new store's journal files",
    async () => {
      const former = await open(path, { checkpointEveryBytes: 2 ** 20 });
      const names = ['journal-0-1', 'journal-1-1'];
      const { removeBefore } = Journal.prototype;
      const removed = Promise.withResolvers<void>();
      // The process is paused after its checkpoint, and the directory is replaced.
      const spy = vi.spyOn(Journal.prototype, 'removeBefore');
      spy.mockImplementationOnce(async function (this: Journal, first) {
        writeFileSync(join(path, names[0]!), '');
        moveAway();
        mkdirSync(path);
        for (const name of names) writeFileSync(join(path, name), '');
        await removeBefore.call(this, first).finally(removed.resolve);
      });
      await fill(former, 3, 400_000);
      await removed.promise;
      await former.close();
      expect(readdirSync(path).sort()).toEqual(names);
    },
  );

  test("doesn't record its tokens in the new directory", async () => {
    const { owner } = await open(path);
    const { epoch } = await owner.call('status', null);
    const { record } = FileStore.prototype;
    const spy = vi.spyOn(FileStore.prototype, 'record');
    spy.mockImplementationOnce(function (this: FileStore, reached) {
      moveAway();
      mkdirSync(path);
      record.call(this, reached);
    });
    const advancing = owner.call('beginEpoch', { after: epoch, above: 2 ** 47 });
    await expect(advancing).rejects.toMatchObject(TAKEN_OVER);
    await owner.close();
    expect(readdirSync(path)).toEqual([]);
  });
});
