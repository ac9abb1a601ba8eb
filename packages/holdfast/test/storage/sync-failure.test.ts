/** Tests a disk that only reports that it's full during a sync, as thin-provisioned volumes do. */

import fs from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';
import { afterEach, expect, test } from 'vitest';
import { temporaryDirectory } from '#support/directory.ts';
import { STORED_TOKENS } from '../../src/backend/directory/tokens.ts';
import { utf8 } from '../../src/base/bytes.ts';
import { openStore } from '../../src/storage/file/open-store.ts';
import { countRecords, open } from './stores.ts';

const { fdatasyncSync } = fs;

afterEach(() => {
  fs.fdatasyncSync = fdatasyncSync;
  syncBuiltinESMExports();
});

/** Fails the next sync that's made by a function with the given name. */
function failSyncIn(name: string): void {
  fs.fdatasyncSync = (fd) => {
    if (!new Error().stack!.includes(name)) return fdatasyncSync(fd);
    fs.fdatasyncSync = fdatasyncSync;
    syncBuiltinESMExports();
    throw Object.assign(new Error('no space left on device'), { code: 'ENOSPC' });
  };
  syncBuiltinESMExports();
}

test('a failed sync between two segments stops the store without losing acknowledged writes', async () => {
  const directory = temporaryDirectory();
  const writer = await open(directory, { syncThread: 'main' });
  failSyncIn('makeRoom');
  let acknowledged = 0;
  const filling = async (): Promise<void> => {
    for (; acknowledged < 500; acknowledged++)
      await writer.write(`k${acknowledged}`, 'x'.repeat(2_000));
  };
  await expect(filling()).rejects.toMatchObject({ code: 'storage-failed' });
  expect(acknowledged).toBeGreaterThan(5);
  await writer.close();
  expect(await countRecords(directory)).toBeGreaterThanOrEqual(acknowledged);
});

test('every commit after a failed sync is rejected with the same advice', async () => {
  const { store } = await openStore(temporaryDirectory(), {
    quotaBytes: 2 ** 24,
    usualRequestBytes: 2 ** 15,
    tokens: STORED_TOKENS,
    syncThread: 'main',
  });
  const put = () => store.commit((table) => table.put(utf8('k'), utf8('v')));
  failSyncIn('syncOnMain');
  const message =
    'A write to the disk failed (no space left on device). No acknowledged changes were lost. ' +
    'Check the disk, and reopen the store if calls keep failing.';
  await expect(put()).rejects.toMatchObject({ message, outcome: 'unknown' });
  await expect(put()).rejects.toMatchObject({ message, outcome: 'rejected' });
  await store.close();
});
