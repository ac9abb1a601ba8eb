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
  existsSync,
  lstatSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  truncateSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { crc32 } from 'node:zlib';
import { afterEach, beforeEach, describe, expect, test } from 'vitest';
import { bundled } from '../../../../scripts/bundled.ts';
import { putUint32, utf8 } from '../../../holdfast/src/base/bytes.ts';
import { restore, verifyStore } from '../../../holdfast/src/cli/store/formats.ts';
import { pathOf } from '../../../holdfast/src/storage/directory-url.ts';
import {
  checkpointFile,
  checkpointsIn,
  segmentFile,
  segmentsIn,
} from '../../../holdfast/src/storage/file/files.ts';
import { BATCH_HEAD } from '../../../holdfast/src/storage/file/journal/format.ts';
import { loadStore } from '../../../holdfast/src/storage/file/load.ts';
import { isOriginal } from '../../../holdfast/src/storage/file/progress-file.ts';
import { SERVER_FORMAT } from '../../src/kv/file/format.ts';
import { type FileKv, type InternalFileOptions, openFileKv } from '../../src/kv/file/kv.ts';

const SIZES: InternalFileOptions = {
  requestBytesMax: 2 ** 16,
  segmentBytes: 1_228_800,
  checkpointEveryBytes: 4_096,
};

let scratch: string;
let path: string;

beforeEach(() => {
  scratch = mkdtempSync(join(tmpdir(), 'holdfast-refusals-'));
  path = join(scratch, 'store');
});

afterEach(() => rmSync(scratch, { recursive: true, force: true }));

async function put(kv: FileKv, name: string, bytes = 1): Promise<void> {
  const value = new Uint8Array(bytes).fill(1);
  await kv.txn({ success: [{ type: 'put', key: utf8(name), value }] });
}

/** Creates a store that needs its checkpoint and the journals of two owners to load. */
async function makeStore(): Promise<void> {
  const first = await openFileKv(path, SIZES);
  for (let i = 0; i < 50; i++) await put(first, `first/${i}`, 100);
  await first.close();
  for (const name of ['second', 'third']) {
    const next = await openFileKv(path, { ...SIZES, checkpointEveryBytes: 2 ** 30 });
    for (let i = 0; i < 5; i++) await put(next, `${name}/${i}`);
    await next.close();
  }
}

function newestCheckpoint(): string {
  return join(path, checkpointFile(checkpointsIn(path).at(-1)!));
}

function newestSegment(): string {
  return join(path, segmentFile(segmentsIn(path).at(-1)!));
}

/** A digest of all data files, without sockets and the link that names the owner. */
function contentOf(directory: string): string {
  const hash = createHash('sha256');
  for (const name of readdirSync(directory).sort()) {
    if (/^owner-|\.sock$/.test(name)) continue;
    hash.update(name).update(readFileSync(join(directory, name)));
  }
  return hash.digest('hex');
}

/** Three attempts have the same error, change no file, and leave none open. */
async function expectRejection(
  expected: { readonly code: string; readonly message: RegExp },
  options: InternalFileOptions = {},
): Promise<void> {
  const refusal = {
    code: expected.code,
    message: expect.stringMatching(expected.message),
    outcome: 'rejected',
  };
  const before = contentOf(path);
  await expect(openFileKv(path, options)).rejects.toMatchObject(refusal);
  const files = readdirSync('/proc/self/fd').length;
  for (let i = 0; i < 2; i++) {
    await expect(openFileKv(path, options)).rejects.toMatchObject(refusal);
  }
  expect(readdirSync('/proc/self/fd').length).toBeLessThanOrEqual(files + 1);
  expect(contentOf(path)).toBe(before);
}

function flip(file: string, at: number): void {
  const bytes = readFileSync(file);
  bytes[at]! ^= 1;
  writeFileSync(file, bytes);
}

describe('a directory that is no store', () => {
  test('holds other files', async () => {
    mkdirSync(path);
    writeFileSync(join(path, 'notes.txt'), 'mine');
    await expectRejection({ code: 'invalid-argument', message: /notes\.txt.*empty directory/ });
  });

  test.each(['127.0.0.1:2379', 'db.internal:2379', '[::1]:2379', '~/locks'])(
    'is no directory at all: %s',
    (url) => expect(() => pathOf(url)).toThrow(/Use etcd:|Use the full path/),
  );

  test.each(['"postgres://app:secret@db/shop"', ' etcd://a:2379', "'./locks'", 'URL=etcd://a'])(
    'is a URL with something before it: %s',
    (url) =>
      expect(() => pathOf(url)).toThrow(
        /^The backend URL has .* before its scheme\. Remove the extra characters\.$/,
      ),
  );

  test.each(['undefined', '$URL', 'port=5432 host=db', 'postgres//db'])(
    'is a mistaken setting: %s',
    (url) => expect(() => pathOf(url)).toThrow('has no scheme'),
  );

  test('is a file, or is below one', async () => {
    writeFileSync(path, 'mine');
    await expect(openFileKv(path)).rejects.toMatchObject({ code: 'invalid-argument' });
    await expect(openFileKv(join(path, 'below'))).rejects.toMatchObject({
      code: 'storage-failed',
      message: expect.stringContaining('part of the path is a file'),
    });
    expect(readFileSync(path, 'utf8')).toBe('mine');
  });

  test('is not there, and may not be made', async () => {
    const opening = openFileKv(path, { create: false });
    await expect(opening).rejects.toMatchObject({ code: 'not-found' });
  });
});

describe('a store of a newer format', () => {
  const newer = { code: 'unsupported', message: /format 2.*Upgrade/ };

  test('in its checkpoint', async () => {
    await makeStore();
    const bytes = readFileSync(newestCheckpoint());
    bytes[3] = 2;
    putUint32(bytes, 39, crc32(bytes.subarray(0, 39)));
    writeFileSync(newestCheckpoint(), bytes);
    await expectRejection(newer);
  });

  test('in its journal', async () => {
    await makeStore();
    const bytes = readFileSync(newestSegment());
    bytes[7] = 2;
    putUint32(bytes, BATCH_HEAD - 4, crc32(bytes.subarray(4, BATCH_HEAD - 4)));
    putUint32(bytes, 0, crc32(bytes.subarray(4, BATCH_HEAD)));
    writeFileSync(newestSegment(), bytes);
    await expectRejection(newer);
  });
});

describe('a file that is', () => {
  beforeEach(makeStore);

  const damaged = { code: 'corrupt', message: /damaged.*restore a backup/ };
  const missing = { code: 'corrupt', message: /missing.*restore a backup/ };
  const cutOff = { code: 'corrupt', message: /truncated.*restore a backup/ };

  test('altered: the checkpoint', async () => {
    flip(newestCheckpoint(), 2_000);
    await expectRejection(damaged);
  });

  test('altered: the journal, in its first batch and in its last one', async () => {
    flip(newestSegment(), 20);
    await expectRejection(damaged);
    flip(newestSegment(), 20);
    flip(newestSegment(), 5 * 512 + 60);
    await expectRejection(damaged);
  });

  test('altered: the progress file', async () => {
    flip(join(path, 'epoch'), 4);
    await expectRejection({ code: 'corrupt', message: /epoch is damaged/ });
  });

  test('missing: the checkpoint', async () => {
    rmSync(newestCheckpoint());
    await expectRejection(missing);
  });

  test('missing: the journal of the newest owner', async () => {
    rmSync(newestSegment());
    await expectRejection({ code: 'corrupt', message: /come from an older copy/ });
  });

  test('missing: the journal of the owner before', async () => {
    rmSync(join(path, segmentFile(segmentsIn(path).at(-2)!)));
    await expectRejection(missing);
  });

  test('missing: all but the progress file', async () => {
    for (const name of readdirSync(path)) {
      if (name !== 'epoch') rmSync(join(path, name));
    }
    await expectRejection({ code: 'corrupt', message: /restore a backup/i });
  });

  test('missing: the progress file alone, which is made again', async () => {
    rmSync(join(path, 'epoch'));
    await (await openFileKv(path)).close();
    expect(readFileSync(join(path, 'epoch'), 'utf8')).toContain('owner 4');
  });

  test('copied back as a whole: it goes on above all that was granted since, each time', async () => {
    const copy = join(scratch, 'copy');
    cpSync(path, copy, { recursive: true, preserveTimestamps: true, verbatimSymlinks: true });
    const seen: number[] = [];
    for (let round = 0; round < 3; round++) {
      // Opens the store twice, to check that its grants survive reopening.
      for (let opening = 0; opening < 2; opening++) {
        const kv = await openFileKv(path, SIZES);
        for (let i = 0; i < 20; i++) await put(kv, `third/${i}`, 100);
        const { revision } = (await kv.status()).header;
        seen.push(revision);
        await kv.close();
      }
      rmSync(path, { recursive: true });
      cpSync(copy, path, { recursive: true, preserveTimestamps: true, verbatimSymlinks: true });
    }
    expect(seen).toEqual([...seen].sort((a, b) => (a < b ? -1 : 1)));
    expect(new Set(seen).size).toBe(6);
  });

  test('copied back into the same files: it goes on above all that was granted since', async () => {
    const copy = join(scratch, 'copy');
    cpSync(path, copy, { recursive: true, preserveTimestamps: true, verbatimSymlinks: true });
    const revisionAfterPut = async (): Promise<number> => {
      const kv = await openFileKv(path, SIZES);
      await put(kv, 'lock', 100);
      const { revision } = (await kv.status()).header;
      await kv.close();
      return revision;
    };
    const lost = await revisionAfterPut();
    for (const name of readdirSync(path)) {
      if (!existsSync(join(copy, name))) rmSync(join(path, name));
    }
    for (const name of readdirSync(copy)) {
      if (lstatSync(join(copy, name)).isFile()) {
        writeFileSync(join(path, name), readFileSync(join(copy, name)));
      }
    }
    expect(isOriginal(path)).toBe(true);
    expect(await revisionAfterPut()).toBeGreaterThan(lost);
  });

  test('cut off: the journal, also within its blank end', async () => {
    truncateSync(newestSegment(), 100_000);
    await expectRejection(cutOff);
    truncateSync(newestSegment(), 0);
    await expectRejection(cutOff);
  });

  test('cut off: the checkpoint', async () => {
    truncateSync(newestCheckpoint(), 1_000);
    await expectRejection(damaged);
  });

  test('older than the others', async () => {
    const copy = join(scratch, 'copy');
    cpSync(path, copy, { recursive: true, verbatimSymlinks: true });
    const kv = await openFileKv(path, SIZES);
    for (let i = 0; i < 50; i++) await put(kv, `third/${i}`, 100);
    await kv.close();
    const progress = readFileSync(join(path, 'epoch'));
    rmSync(path, { recursive: true });
    renameSync(copy, path);
    writeFileSync(join(path, 'epoch'), progress);
    await expectRejection({
      code: 'corrupt',
      message: /older.*restore a backup.*no fencing token is issued twice/s,
    });
  });

  test('damaged does not keep a backup from being restored', async () => {
    const kv = await openFileKv(path);
    const backup: Uint8Array[] = [];
    for await (const chunk of kv.operator.backup()) backup.push(chunk.slice());
    await kv.close();
    flip(newestCheckpoint(), 2_000);
    flip(newestSegment(), 20);
    await restore(backup, path);
    const { epochNumber, records } = await verifyStore(path);
    expect(epochNumber).toBeGreaterThan(0);
    expect(records).toBeGreaterThan(50);
    await (await openFileKv(path)).close();
  });
});

test('a store beyond its quota of memory', async () => {
  const kv = await openFileKv(path, { quotaBytes: 0 });
  for (let i = 0; i < 36; i++) await put(kv, `large/${i}`, 2 ** 20);
  await kv.close();
  const message = /holds \d+ MiB, which exceeds its memory quota of 1 MiB.*Raise quotaBytes/;
  await expectRejection({ code: 'no-space', message }, { quotaBytes: 2 ** 20 });
});

test('a store opens again after requests that change many large values with few bytes', async () => {
  const quotaBytes = 18_000_000;
  const keys = Array.from({ length: 11 }, (_, i) => utf8(`large/${i}`));
  const kv = await openFileKv(path, { quotaBytes, requestBytesMax: 2 ** 24 });
  for (const key of keys) {
    await kv.txn({ success: [{ type: 'put', key, value: new Uint8Array(1_500_000) }] });
  }
  const touch = keys.map((key) => ({ type: 'put', key, ignoreValue: true }) as const);
  for (let i = 0; i < 4; i++) await kv.txn({ success: touch });
  await kv.close();
  const again = await openFileKv(path, { quotaBytes });
  expect((await again.range({ key: keys[0]!, end: utf8('large0') })).count).toBe(11);
  await again.close();
});

/**
 * Opens the store ten times as another user in a separate process, and returns the distinct
 * results. `group` is a supplementary group for that user.
 */
function openAs(uid: number, gid: number, group = gid): string[] {
  const program = `
    const { openFileKv } = await import(${JSON.stringify(bundled('packages/etcd/src/kv/file/kv.ts'))});
    for (let i = 0; i < 10; i++) {
      await openFileKv(${JSON.stringify(path)}).then(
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
    .replace(/exclusive-[0-9a-f]+\.sock/g, 'SOCKET')
    .trim()
    .split('\n');
  return [...new Set(answers)];
}

const UNPRIVILEGED_UID = 65_534;

describe.skipIf(process.getuid?.() !== 0)('a directory of another user', () => {
  beforeEach(() => chmodSync(scratch, 0o777));

  test('that this one may not read', async () => {
    await makeStore();
    const before = contentOf(path);
    expect(openAs(UNPRIVILEGED_UID, UNPRIVILEGED_UID)).toEqual([
      expect.stringMatching(/^storage-failed .*this user doesn't have access/),
    ]);
    expect(contentOf(path)).toBe(before);
  });

  test('that this one may read, but not write', async () => {
    await makeStore();
    chmodSync(path, 0o755);
    const before = contentOf(path);
    expect(openAs(UNPRIVILEGED_UID, UNPRIVILEGED_UID)).toEqual([
      expect.stringMatching(/^storage-failed .*this user doesn't have access/),
    ]);
    expect(contentOf(path)).toBe(before);
  });

  test('that root would fill with files of its own', async () => {
    chmodSync(scratch, 0o755);
    mkdirSync(path, 0o700);
    chownSync(path, UNPRIVILEGED_UID, UNPRIVILEGED_UID);
    expect(openAs(UNPRIVILEGED_UID, UNPRIVILEGED_UID)).toEqual(['opened']);
    const before = contentOf(path);
    expect(openAs(0, 0)).toEqual([expect.stringMatching(/^storage-failed .*sudo -u '#65534'/)]);
    expect(contentOf(path)).toBe(before);
  });

  test.each([
    ['every user may write', 0, 0o777],
    ['every user may write, and whose group new files inherit', 0, 0o2777],
    ['a group may write to which its owner does not belong', UNPRIVILEGED_UID, 0o775],
    ['passes such a group on to new files', UNPRIVILEGED_UID, 0o2775],
  ])('that %s is not filled by root either', (_, uid, mode) => {
    chmodSync(scratch, 0o755);
    mkdirSync(path);
    chownSync(path, uid, 0);
    chmodSync(path, mode);
    expect(openAs(UNPRIVILEGED_UID, UNPRIVILEGED_UID)).toEqual(['opened']);
    expect(openAs(0, 0)).toEqual([expect.stringMatching(/^storage-failed .*sudo -u '#65534'/)]);
  });

  test('that the group may write is shared by both, in turns', async () => {
    mkdirSync(path);
    chownSync(path, 0, UNPRIVILEGED_UID);
    chmodSync(path, 0o2770);
    expect(openAs(UNPRIVILEGED_UID, UNPRIVILEGED_UID)).toEqual(['opened']);
    await makeStore();
    expect(openAs(UNPRIVILEGED_UID, UNPRIVILEGED_UID)).toEqual(['opened']);
  });

  test('that a group may write is shared by its members, whose primary groups differ', () => {
    mkdirSync(path);
    chownSync(path, 1_001, 2_000);
    chmodSync(path, 0o770);
    expect(openAs(1_001, 1_001, 2_000)).toEqual(['opened']);
    expect(openAs(1_002, 1_002, 2_000)).toEqual(['opened']);
  });

  test('on a file system that is mounted read-only', async () => {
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
        await expect(openFileKv(mounted)).rejects.toMatchObject({
          code: 'storage-failed',
          message: expect.stringContaining('mounted read-only'),
        });
      }
    } finally {
      spawnSync('umount', [mounted]);
    }
  });
});

test('a checkpoint of the former directory does not replace a store that was restored into a new one', async () => {
  await makeStore();
  const old = await openFileKv(path, SIZES);
  for (let i = 0; i < 50; i++) await put(old, `more/${i}`, 100);
  const target = join(scratch, 'restored');
  await restore(old.operator.backup(), target);
  await old.close();
  // As in a store that has had many owners, the checkpoint doesn't depend on a journal.
  await restore(await backupOf(path), path);
  const restored = await openFileKv(target, SIZES);
  await put(restored, 'new');
  await restored.close();
  const foreign = join(target, checkpointFile(checkpointsIn(path).at(-1)!));
  cpSync(newestCheckpoint(), foreign);
  await expect(openFileKv(target, SIZES)).rejects.toThrow('some come from another copy');
  rmSync(foreign);
  await using again = await openFileKv(target, SIZES);
  expect((await again.range({ key: utf8('new') })).count).toBe(1);
});

async function backupOf(directory: string): Promise<Uint8Array[]> {
  await using kv = await openFileKv(directory, SIZES);
  const parts: Uint8Array[] = [];
  for await (const part of kv.operator.backup()) parts.push(part.slice());
  return parts;
}

test('the copy of a store without writes can be loaded again directly after its first start', async () => {
  for (let i = 0; i < 3; i++) await (await openFileKv(path)).close();
  const copy = join(scratch, 'copy');
  cpSync(path, copy, { recursive: true, filter: (name) => !/\.sock|owner-/.test(name) });
  await using _ = await openFileKv(copy);
  expect(await loadStore(copy, SERVER_FORMAT)).toMatchObject({ isForeign: false });
});

test('a call that has recorded an epoch number is not reported as rejected', async () => {
  await using kv = await openFileKv(path, SIZES);
  const caller = new AbortController();
  const raising = kv.raiseEpoch(9, { signal: caller.signal });
  caller.abort();
  await expect(raising).rejects.toMatchObject({ outcome: 'unknown' });
});

test('an epoch number that cannot be recorded is not used', async () => {
  await using kv = await openFileKv(path, SIZES);
  const record = readFileSync(join(path, 'epoch'));
  writeFileSync(join(path, 'epoch'), 'damaged');
  await expect(kv.raiseEpoch(9)).rejects.toMatchObject({ outcome: 'rejected' });
  writeFileSync(join(path, 'epoch'), record);
  expect((await kv.status()).header.epochNumber).toBe(0);
});
