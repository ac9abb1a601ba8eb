/**
 * Tests directories that can't be opened. Each must consistently fail with a specific error and
 * leave the data unchanged.
 */
import { spawnSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import {
  chmodSync,
  chownSync,
  cpSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  statSync,
  truncateSync,
  writeFileSync,
} from 'node:fs';
import { join } from 'node:path';
import { crc32 } from 'node:zlib';
import { beforeEach, describe, expect, onTestFinished, test } from 'vitest';
import { temporaryDirectory } from '#support/directory.ts';
import type { WriterOptions } from '#support/locks-writer.ts';
import { bundled } from '../../../../scripts/bundled.ts';
import { restore, verifyStore } from '../../src/backend/directory/maintenance.ts';
import { putUint32 } from '../../src/base/bytes.ts';
import { segmentFile, segmentsIn } from '../../src/storage/file/files.ts';
import { BATCH_HEAD } from '../../src/storage/file/journal/format.ts';
import {
  backUp,
  countRecords,
  fill,
  newestCheckpoint,
  newestSegment,
  nextToken,
  open,
} from './stores.ts';

let scratch: string;
let path: string;

beforeEach(() => {
  scratch = temporaryDirectory();
  path = join(scratch, 'store');
});

/** Creates a store that needs its checkpoint and the journals of two more owners to load. */
async function makeStore(): Promise<void> {
  const first = await open(path, { checkpointEveryBytes: 4_096 });
  await fill(first, 50, 100);
  await first.close();
  for (let i = 0; i < 2; i++) {
    await using next = await open(path);
    await fill(next, 5);
  }
}

/** Returns a digest of all data files, ignoring sockets and the link that names the owner. */
function contentOf(directory: string): string {
  const hash = createHash('sha256');
  for (const name of readdirSync(directory).sort()) {
    if (/^owner-|\.sock$/.test(name)) continue;
    hash.update(name).update(readFileSync(join(directory, name)));
  }
  return hash.digest('hex');
}

/** Checks that three attempts fail with the same error, change no file, and leave none open. */
async function expectRejection(
  expected: { readonly code: string; readonly message: RegExp },
  options: WriterOptions = {},
): Promise<void> {
  const rejection = {
    code: expected.code,
    message: expect.stringMatching(expected.message),
    outcome: 'rejected',
  };
  const before = contentOf(path);
  await expect(open(path, options)).rejects.toMatchObject(rejection);
  const files = readdirSync('/proc/self/fd').length;
  for (let i = 0; i < 2; i++) {
    await expect(open(path, options)).rejects.toMatchObject(rejection);
  }
  expect(readdirSync('/proc/self/fd').length).toBeLessThanOrEqual(files + 1);
  expect(contentOf(path)).toBe(before);
}

function flip(file: string, at: number): void {
  const bytes = readFileSync(file);
  bytes[at]! ^= 1;
  writeFileSync(file, bytes);
}

describe('a path that is not a store', () => {
  test('is rejected if it has other files', async () => {
    mkdirSync(path);
    writeFileSync(join(path, 'notes.txt'), 'mine');
    await expectRejection({ code: 'invalid-argument', message: /notes\.txt.*empty directory/ });
  });

  test('is rejected if it is a file, or is below one', async () => {
    writeFileSync(path, 'mine');
    await expect(open(path)).rejects.toMatchObject({ code: 'invalid-argument' });
    await expect(open(join(path, 'below'))).rejects.toMatchObject({
      code: 'storage-failed',
      message: expect.stringContaining('part of the path is a file'),
    });
    expect(readFileSync(path, 'utf8')).toBe('mine');
  });

  test('is rejected if it is missing and may not be created', async () => {
    const opening = open(path, { create: false });
    await expect(opening).rejects.toMatchObject({ code: 'not-found' });
  });
});

describe('a store in a newer format', () => {
  const newer = { code: 'unsupported', message: /format 2.*Upgrade/ };

  test('is recognized by its checkpoint', async () => {
    await makeStore();
    const bytes = readFileSync(newestCheckpoint(path));
    bytes[3] = 2;
    putUint32(bytes, 39, crc32(bytes.subarray(0, 39)));
    writeFileSync(newestCheckpoint(path), bytes);
    await expectRejection(newer);
  });

  test('is recognized by its journal', async () => {
    await makeStore();
    const bytes = readFileSync(newestSegment(path));
    bytes[7] = 2;
    putUint32(bytes, BATCH_HEAD - 4, crc32(bytes.subarray(4, BATCH_HEAD - 4)));
    putUint32(bytes, 0, crc32(bytes.subarray(4, BATCH_HEAD)));
    writeFileSync(newestSegment(path), bytes);
    await expectRejection(newer);
  });
});

describe('a damaged store', () => {
  beforeEach(makeStore);

  const damaged = { code: 'corrupt', message: /damaged.*restore a backup/ };
  const missing = { code: 'corrupt', message: /missing.*restore a backup/ };
  const truncated = { code: 'corrupt', message: /truncated.*restore a backup/ };

  test('is rejected if a bit flips in its checkpoint', async () => {
    flip(newestCheckpoint(path), 2_000);
    await expectRejection(damaged);
  });

  test('is rejected if a bit flips in the first or last batch of its journal', async () => {
    flip(newestSegment(path), 20);
    await expectRejection(damaged);
    flip(newestSegment(path), 20);
    const lastByte = readFileSync(newestSegment(path)).findLastIndex((byte) => byte !== 0);
    flip(newestSegment(path), lastByte);
    await expectRejection(damaged);
  });

  test('is rejected if a bit flips in its progress file', async () => {
    flip(join(path, 'epoch'), readFileSync(join(path, 'epoch')).indexOf('batch') + 6);
    await expectRejection({ code: 'corrupt', message: /epoch is damaged/ });
  });

  test('is rejected if its checkpoint is missing', async () => {
    rmSync(newestCheckpoint(path));
    await expectRejection(missing);
  });

  test('is rejected if the newest journal is missing', async () => {
    rmSync(newestSegment(path));
    await expectRejection({ code: 'corrupt', message: /come from an older copy/ });
  });

  test('is rejected if an earlier journal is missing', async () => {
    rmSync(join(path, segmentFile(segmentsIn(path).at(-2)!)));
    await expectRejection(missing);
  });

  test('is rejected if only its progress file is left', async () => {
    for (const name of readdirSync(path)) {
      if (name !== 'epoch') rmSync(join(path, name));
    }
    await expectRejection({ code: 'corrupt', message: /restore a backup/i });
  });

  test('recreates its progress file if nothing else is missing', async () => {
    rmSync(join(path, 'epoch'));
    await (await open(path)).close();
    expect(readFileSync(join(path, 'epoch'), 'utf8')).toContain('owner 4');
  });

  test('is rejected if its journal is truncated, even in the unused part', async () => {
    truncateSync(newestSegment(path), 100_000);
    await expectRejection(truncated);
    truncateSync(newestSegment(path), 0);
    await expectRejection(truncated);
  });

  test('is rejected if its checkpoint is truncated', async () => {
    truncateSync(newestCheckpoint(path), 1_000);
    await expectRejection(damaged);
  });

  test('is rejected if its data is older than its progress file', async () => {
    const copy = join(scratch, 'copy');
    cpSync(path, copy, { recursive: true, verbatimSymlinks: true });
    await nextToken(path);
    const progress = readFileSync(join(path, 'epoch'));
    rmSync(path, { recursive: true });
    renameSync(copy, path);
    writeFileSync(join(path, 'epoch'), progress);
    await expectRejection({
      code: 'corrupt',
      message: /older.*restore a backup.*no fencing token is issued twice/s,
    });
  });

  test('can be replaced by a backup', async () => {
    const backup = await backUp(path);
    flip(newestCheckpoint(path), 2_000);
    flip(newestSegment(path), 20);
    await expect(verifyStore(path)).rejects.toMatchObject({ code: 'corrupt' });
    await restore(backup, path);
    expect((await verifyStore(path)).records).toBeGreaterThan(50);
    expect(await countRecords(path)).toBe(50);
  });
});

test('a store that is far larger than its memory quota is rejected', async () => {
  const writer = await open(path);
  await fill(writer, 36, 1_000_000);
  await writer.close();
  const message = /holds \d+ MiB, which exceeds its memory quota of 1 MiB.*Raise quotaBytes/;
  await expectRejection({ code: 'no-space', message }, { quotaBytes: 2 ** 20 });
});

test.each([
  { directoryMode: 0o700, fileMode: 0o600 },
  { directoryMode: 0o755, fileMode: 0o600 },
  { directoryMode: 0o770, fileMode: 0o660 },
])('only users who can write to a directory can read its files (%#)', async (modes) => {
  mkdirSync(path);
  chmodSync(path, modes.directoryMode);
  const umask = process.umask(0);
  onTestFinished(() => void process.umask(umask));
  await (await open(path, { checkpointEveryBytes: 1 })).write('k0');
  const files = readdirSync(path).filter((name) => !name.startsWith('owner-'));
  expect(files.length).toBeGreaterThan(3);
  for (const name of files) {
    // A checkpoint is written in the background, and renames or removes files.
    const stats = statSync(join(path, name), { throwIfNoEntry: false });
    if (stats) expect([name, stats.mode & 0o777]).toEqual([name, modes.fileMode]);
  }
});

/**
 * Opens the store ten times as another user in a separate process, and returns the distinct
 * results. `group` is a supplementary group for that user.
 */
function openAs(uid: number, gid: number, group = gid): string[] {
  const program = `
    const { LocksWriter } = await import(${JSON.stringify(bundled('test/support/locks-writer.ts'))});
    for (let i = 0; i < 10; i++) {
      await LocksWriter.open(${JSON.stringify(path)}).then(
        async (opened) => { await opened.close(); console.log('opened'); },
        (error) => console.log(error.code, error.message));
    }`;
  const user = [`--reuid=${uid}`, `--regid=${gid}`, `--groups=${group}`];
  const ran = spawnSync(
    'setpriv',
    [...user, process.execPath, '--input-type=module', '-e', program],
    {
      encoding: 'utf8',
      env: { ...process.env, HOME: scratch, TMPDIR: scratch },
    },
  );
  if (ran.status !== 0) throw new Error(ran.stderr);
  const answers = ran.stdout
    .replace(/shared-[0-9a-f]+\.sock/g, 'SOCKET')
    .trim()
    .split('\n');
  return [...new Set(answers)];
}

const UNPRIVILEGED_UID = 65_534;

describe.skipIf(process.getuid?.() !== 0)("another user's directory", () => {
  beforeEach(() => chmodSync(scratch, 0o777));

  test('is rejected if this user cannot read it', async () => {
    await makeStore();
    const before = contentOf(path);
    expect(openAs(UNPRIVILEGED_UID, UNPRIVILEGED_UID)).toEqual([
      expect.stringMatching(/^storage-failed .*this user doesn't have access/),
    ]);
    expect(contentOf(path)).toBe(before);
  });

  test('is rejected if this user can read it but not write to it', async () => {
    await makeStore();
    chmodSync(path, 0o755);
    const before = contentOf(path);
    expect(openAs(UNPRIVILEGED_UID, UNPRIVILEGED_UID)).toEqual([
      expect.stringMatching(/^storage-failed .*this user doesn't have access/),
    ]);
    expect(contentOf(path)).toBe(before);
  });

  test("isn't taken over by root, because the user couldn't read root's files", async () => {
    chmodSync(scratch, 0o755);
    mkdirSync(path, 0o700);
    chownSync(path, UNPRIVILEGED_UID, UNPRIVILEGED_UID);
    expect(openAs(UNPRIVILEGED_UID, UNPRIVILEGED_UID)).toEqual(['opened']);
    const before = contentOf(path);
    expect(openAs(0, 0)).toEqual([expect.stringMatching(/^storage-failed .*sudo -u '#65534'/)]);
    expect(contentOf(path)).toBe(before);
  });

  test.each([
    ['everyone can write to it', 0, 0o777],
    ['everyone can write to it and new files inherit its group', 0, 0o2777],
    ['a group that its owner is not in can write to it', UNPRIVILEGED_UID, 0o775],
    ['new files inherit a group that its owner is not in', UNPRIVILEGED_UID, 0o2775],
  ])('is not taken over by root even if %s', (_, uid, mode) => {
    chmodSync(scratch, 0o755);
    mkdirSync(path);
    chownSync(path, uid, 0);
    chmodSync(path, mode);
    expect(openAs(UNPRIVILEGED_UID, UNPRIVILEGED_UID)).toEqual(['opened']);
    expect(openAs(0, 0)).toEqual([expect.stringMatching(/^storage-failed .*sudo -u '#65534'/)]);
  });

  test('is shared with root if new files inherit a group that can write to it', async () => {
    mkdirSync(path);
    chownSync(path, 0, UNPRIVILEGED_UID);
    chmodSync(path, 0o2770);
    expect(openAs(UNPRIVILEGED_UID, UNPRIVILEGED_UID)).toEqual(['opened']);
    await makeStore();
    expect(openAs(UNPRIVILEGED_UID, UNPRIVILEGED_UID)).toEqual(['opened']);
  });

  test('is shared by the members of its group, even if their primary groups differ', () => {
    mkdirSync(path);
    chownSync(path, 1_001, 2_000);
    chmodSync(path, 0o770);
    expect(openAs(1_001, 1_001, 2_000)).toEqual(['opened']);
    expect(openAs(1_002, 1_002, 2_000)).toEqual(['opened']);
  });

  test('is rejected on a read-only file system', async () => {
    await makeStore();
    const mounted = join(scratch, 'mounted');
    mkdirSync(mounted);
    const mount = (...args: string[]): void => {
      expect(spawnSync('mount', args, { encoding: 'utf8' })).toMatchObject({ status: 0 });
    };
    mount('--bind', path, mounted);
    try {
      mount('-o', 'remount,bind,ro', mounted);
      for (let i = 0; i < 10; i++) {
        await expect(open(mounted)).rejects.toMatchObject({
          code: 'storage-failed',
          message: expect.stringContaining('mounted read-only'),
        });
      }
    } finally {
      spawnSync('umount', [mounted]);
    }
  });
});
