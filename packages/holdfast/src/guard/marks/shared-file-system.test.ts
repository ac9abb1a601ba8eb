/** Tests that guards reject file systems that several machines can write to. */

import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, test, vi } from 'vitest';
import { guardFiles } from '../file/index.ts';
import { FileMarks } from './mark-store.ts';

vi.mock('../../base/node/file-system.ts', () => ({ sharedFileSystem: () => ({ shared: 'Ceph' }) }));

test('a directory that other machines may write to is rejected', async () => {
  const directory = mkdtempSync(join(tmpdir(), 'holdfast-ceph-'));
  await expect(guardFiles(directory, { lock: 'x' })).rejects.toMatchObject({
    code: 'unsupported',
    message: expect.stringContaining('Ceph'),
  });
  rmSync(directory, { recursive: true });
});

test('a standalone mark store is also rejected on a shared file system', () => {
  const directory = mkdtempSync(join(tmpdir(), 'holdfast-ceph-'));
  expect(() => FileMarks.open(directory)).toThrow(
    expect.objectContaining({
      code: 'unsupported',
      message: expect.stringContaining('Ceph'),
    }),
  );
  rmSync(directory, { recursive: true });
});
