/** Tests a disk that only reports that it's full during a sync, as thin-provisioned volumes do. */
import fs, { mkdtempSync, rmSync } from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, test } from 'vitest';
import { utf8 } from '../../../holdfast/src/base/bytes.ts';
import { openFileKv } from '../../src/kv/file/kv.ts';

const { fdatasyncSync } = fs;
let directory: string;

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'holdfast-sync-'));
});

afterEach(() => {
  fs.fdatasyncSync = fdatasyncSync;
  syncBuiltinESMExports();
  rmSync(directory, { recursive: true, force: true });
});

/** Fails the next sync that a function of this name makes. */
function failSyncIn(name: string): void {
  fs.fdatasyncSync = (fd) => {
    if (!new Error().stack!.includes(name)) return fdatasyncSync(fd);
    fs.fdatasyncSync = fdatasyncSync;
    syncBuiltinESMExports();
    throw Object.assign(new Error('no space left on device'), { code: 'ENOSPC' });
  };
  syncBuiltinESMExports();
}

test('a sync that fails between two segments stops the store, and nothing acknowledged is lost', async () => {
  const kv = await openFileKv(directory, { syncThread: 'main' });
  failSyncIn('makeRoom');
  let acknowledged = 0;
  const value = new Uint8Array(60_000);
  const filling = async (): Promise<void> => {
    for (; acknowledged < 500; acknowledged++) {
      await kv.txn({ success: [{ type: 'put', key: utf8(`k${acknowledged}`), value }] });
    }
  };
  await expect(filling()).rejects.toMatchObject({ code: 'storage-failed' });
  expect(acknowledged).toBeGreaterThan(5);
  await kv.close();
  const again = await openFileKv(directory);
  const { count } = await again.range({ key: utf8('k'), end: utf8('l'), countOnly: true });
  expect(count).toBeGreaterThanOrEqual(acknowledged);
  await again.close();
});

test('all calls after a failed sync get the same advice', async () => {
  const kv = await openFileKv(directory, { syncThread: 'main' });
  const put = () => kv.txn({ success: [{ type: 'put', key: utf8('k') }] });
  failSyncIn('syncOnMain');
  const message =
    'A write to the disk failed (no space left on device). No acknowledged changes were lost. ' +
    'Check the disk, and reopen the store if calls keep failing.';
  await expect(put()).rejects.toMatchObject({ message, outcome: 'unknown' });
  await expect(put()).rejects.toMatchObject({ message, outcome: 'rejected' });
  await kv.close();
});

test('reads and writes of a former owner get the same error', async () => {
  const former = await openFileKv(directory, { role: 'shared' });
  const unresponsiveSocket = former.socket.name;
  const owner = await openFileKv(directory, { role: 'shared', unresponsiveSocket });
  const message =
    'Another process has taken over this store, so this process can no longer write to it.';
  await expect(former.range({ key: utf8('k') })).rejects.toMatchObject({ message });
  const write = former.txn({ success: [{ type: 'put', key: utf8('k') }] });
  await expect(write).rejects.toMatchObject({ message, outcome: 'rejected' });
  await former.close();
  await owner.close();
});
