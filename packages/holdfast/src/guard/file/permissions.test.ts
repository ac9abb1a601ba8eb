/** Tests that the file guard preserves permissions and doesn't follow planted links. */

import {
  chmodSync,
  chownSync,
  mkdtempSync,
  rmSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, onTestFinished, test, vi } from 'vitest';
import { guardFiles } from './index.ts';

/** The mode, owner, and group that each file had when it was last synced, keyed by inode. */
const synced = vi.hoisted(
  () => new Map<number, readonly [mode: number, uid: number, gid: number]>(),
);
vi.mock('node:fs/promises', async (original) => {
  const fs = await original<typeof import('node:fs/promises')>();
  const open: typeof fs.open = async (...args) => {
    const file = await fs.open(...args);
    const sync = file.sync.bind(file);
    file.sync = async () => {
      const { ino, mode, uid, gid } = await file.stat();
      synced.set(ino, [mode & 0o777, uid, gid]);
      await sync();
    };
    return file;
  };
  return { ...fs, open };
});

test('the permissions of a replaced file are durable before the content is', async () => {
  const root = mkdtempSync(join(tmpdir(), 'holdfast-permissions-'));
  const path = join(root, 'secret');
  writeFileSync(path, 'old', { mode: 0o600 });
  if (process.getuid?.() === 0) chownSync(path, 1_000, 2_000);
  const { uid, gid } = statSync(path);
  const directory = await guardFiles(root, { lock: 'r' });
  // After a power cut, a file has the permissions with which it was last synced.
  await directory.withFence({ lock: 'r', token: 1 }, (dir) => dir.write('secret', 'new'));
  expect(synced.get(statSync(path).ino)).toEqual([0o600, uid, gid]);
  await directory.close();
  rmSync(root, { recursive: true });
});

test("rejects a private folder that's a symbolic link, without changing its target's mode", async () => {
  const root = mkdtempSync(join(tmpdir(), 'holdfast-link-'));
  onTestFinished(() => rmSync(root, { recursive: true }));
  chmodSync(root, 0o755);
  symlinkSync(root, join(root, '.holdfast'));
  await expect(guardFiles(root, { lock: 'r' })).rejects.toThrow('is a symbolic link');
  expect(statSync(root).mode & 0o777).toBe(0o755);
});
