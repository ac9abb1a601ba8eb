/** Tests that fencing tokens keep increasing after a store is restored or copied. */
import { cpSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, test, vi } from 'vitest';
import { temporaryDirectory } from '#support/directory.ts';
import { restore } from '../../src/backend/directory/maintenance.ts';
import { utf8 } from '../../src/base/bytes.ts';
import { ManualClock } from '../../src/base/clock.ts';
import { encodeBackup } from '../../src/storage/backup.ts';
import { Checkpoints } from '../../src/storage/file/checkpoint/checkpoints.ts';
import { checkpointFile, checkpointsIn } from '../../src/storage/file/files.ts';
import { loadStore } from '../../src/storage/file/load.ts';
import {
  isOriginal,
  PROGRESS_FILE,
  raiseProgressFile,
  readProgressFile,
} from '../../src/storage/file/progress-file.ts';
import { countRecords, newestCheckpoint, nextToken, open } from './stores.ts';

let directory: string;

beforeEach(() => {
  directory = temporaryDirectory();
});

afterEach(() => vi.restoreAllMocks());

/** A token that is ahead of the clock. */
const AHEAD = 2 ** 47;

/** Returns a backup of a store whose highest token is `lastToken`. */
function backupAt(lastToken: number): Iterable<Uint8Array> {
  const counters = { backendId: 'a', epoch: 'b', lastToken, lastSession: 1 };
  return encodeBackup([{ key: utf8('C'), value: utf8(JSON.stringify(counters)) }]);
}

function copyFiles(from: string, to: string): void {
  cpSync(from, to, { recursive: true, preserveTimestamps: true, verbatimSymlinks: true });
}

/** Returns a function that rolls the directory back in place, the way a disk snapshot would. */
function takeDiskSnapshot(): () => void {
  const files = readdirSync(directory, { withFileTypes: true }).filter((entry) => entry.isFile());
  const saved = new Map(files.map(({ name }) => [name, readFileSync(join(directory, name))]));
  return () => {
    for (const name of readdirSync(directory)) if (!saved.has(name)) rmSync(join(directory, name));
    for (const [name, bytes] of saved) writeFileSync(join(directory, name), bytes);
  };
}

describe('a restore', () => {
  test.each([
    { backup: AHEAD, recorded: 1, above: 1 },
    { backup: 1, recorded: AHEAD, above: 1 },
    { backup: 1, recorded: 1, above: AHEAD },
  ])(
    'issues higher tokens than the backup, the directory, and the `above` option: %o',
    async ({ backup, recorded, above }) => {
      raiseProgressFile(directory, 1, { lastToken: recorded });
      const { lastToken } = await restore(backupAt(backup), directory, { above });
      expect(lastToken).toBeGreaterThan(AHEAD);
      expect(await nextToken(directory)).toBeGreaterThan(AHEAD);
    },
  );

  test('only replaces a corrupt progress file if the operator gives a token', async () => {
    await restore(backupAt(1), directory);
    const checkpoints = checkpointsIn(directory);
    writeFileSync(join(directory, PROGRESS_FILE), 'damaged');
    await expect(restore(backupAt(1), directory)).rejects.toMatchObject({
      code: 'corrupt',
      message: expect.stringContaining('--above'),
    });
    expect(readFileSync(join(directory, PROGRESS_FILE), 'utf8')).toBe('damaged');
    expect(checkpointsIn(directory)).toEqual(checkpoints);
    await restore(backupAt(1), directory, { above: AHEAD });
    expect(readProgressFile(directory)?.lastToken).toBeGreaterThan(AHEAD);
  });

  test('changes nothing if it would use up the tokens, or if the backup has no store', async () => {
    const rejection = { code: 'invalid-argument' };
    const tooHigh = restore(backupAt(1), directory, { above: 2 ** 48 });
    await expect(tooHigh).rejects.toMatchObject(rejection);
    await expect(restore(encodeBackup([]), directory)).rejects.toMatchObject(rejection);
    expect(readdirSync(directory)).toEqual([]);
  });

  test('never issues the same token on two machines', async () => {
    const clock = new ManualClock();
    const tokenAfterRestore = async (machine: string): Promise<number> => {
      await restore(backupAt(1), join(directory, machine), { clock });
      return await nextToken(join(directory, machine), { clock });
    };
    const first = await tokenAfterRestore('first');
    // Control: with the clock frozen, a second restore issues the same token.
    expect(await tokenAfterRestore('control')).toBe(first);
    clock.advance(1_000);
    expect(await tokenAfterRestore('second')).toBeGreaterThan(first);
  });

  test("starts above an earlier restore, even if the backup's tokens are ahead of the clock", async () => {
    const clock = new ManualClock();
    const first = await restore(backupAt(AHEAD), join(directory, 'first'), { clock });
    clock.advance(1_000);
    const second = await restore(backupAt(AHEAD), join(directory, 'second'), { clock });
    expect(second.lastToken - first.lastToken).toBe(100_000);
  });

  test('starts above the tokens of an owner whose clock was ahead', async () => {
    await restore(backupAt(1), directory);
    const clock = new ManualClock({ wallMs: Date.now() + 3_600_000 });
    const highest = await nextToken(directory, { clock });
    await restore(backupAt(1), directory);
    expect(await nextToken(directory)).toBeGreaterThan(highest);
  });

  test("isn't overridden by a checkpoint that's copied in from another directory", async () => {
    const [other, target] = [join(directory, 'other'), join(directory, 'target')];
    await restore(backupAt(1), target);
    const writer = await open(target);
    await writer.write('k0');
    await writer.close();
    // As in a store that has had many owners, this checkpoint doesn't depend on a journal.
    for (let i = 0; i < 4; i++) await restore(backupAt(1), other);
    const foreign = join(target, checkpointFile(checkpointsIn(other).at(-1)!));
    cpSync(newestCheckpoint(other), foreign);
    await expect(open(target)).rejects.toThrow('some come from another copy');
    rmSync(foreign);
    expect(await countRecords(target)).toBe(1);
  });
});

describe('tokens keep increasing', () => {
  test('each time the same copy of the directory is put back', async () => {
    const [path, copy] = [join(directory, 'store'), join(directory, 'copy')];
    const tokens = [await nextToken(path)];
    copyFiles(path, copy);
    for (let round = 0; round < 3; round++) {
      // Reopening a second time checks that the epoch from the first time was durable.
      tokens.push(await nextToken(path), await nextToken(path));
      rmSync(path, { recursive: true });
      copyFiles(copy, path);
    }
    expect(tokens).toEqual([...new Set(tokens)].sort((a, b) => a - b));
  });

  test.each([
    ['more writes', async () => {}],
    ['a restore', () => restore(backupAt(1), directory)],
  ])('when a disk snapshot rolls back %s unnoticed', async (_, change) => {
    await nextToken(directory);
    const rollBack = takeDiskSnapshot();
    await change();
    const lost = await nextToken(directory);
    rollBack();
    expect(isOriginal(directory)).toBe(true);
    expect(await nextToken(directory)).toBeGreaterThan(lost);
  });
});

describe('a copy without a progress file', () => {
  const readEpoch = async (path: string): Promise<string> => {
    await using writer = await open(path);
    return (await writer.owner.call('status', null)).epoch;
  };

  test.each([
    ['opening', (copy: string) => open(copy)],
    ['restoring', (copy: string) => restore(backupAt(1), copy)],
  ])(
    'still gets a new epoch if the first attempt at %s it fails before that epoch is durable',
    async (_, fail) => {
      const [path, copy] = [join(directory, 'original'), join(directory, 'copy')];
      await nextToken(path);
      cpSync(path, copy, { recursive: true, filter: (name) => !/epoch$|owner-|sock$/.test(name) });
      const last = await nextToken(path);
      vi.spyOn(Checkpoints.prototype, 'write').mockRejectedValueOnce(new Error('EIO'));
      await expect(fail(copy)).rejects.toThrow('EIO');
      expect(await nextToken(copy)).toBeGreaterThan(last);
      expect(await readEpoch(copy)).not.toBe(await readEpoch(path));
    },
  );
});

test('a copy can be loaded again right after its first start', async () => {
  const [path, copy] = [join(directory, 'original'), join(directory, 'copy')];
  await restore(backupAt(1), path);
  await nextToken(path, { checkpointEveryBytes: 1 });
  cpSync(path, copy, { recursive: true, filter: (name) => !/\.sock|owner-/.test(name) });
  expect(await loadStore(copy)).toMatchObject({ isForeign: true });
  await open(copy);
  expect(await loadStore(copy)).toMatchObject({ isForeign: false });
});
