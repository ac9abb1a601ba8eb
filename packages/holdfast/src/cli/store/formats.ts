/**
 * Restores and verifies both directory formats: a server's data directory and the directory
 * backend.
 */

import { LOCKS_FORMAT } from '../../backend/directory/format.ts';
import type { Bytes } from '../../base/bytes.ts';
import { readBackup } from '../../storage/backup.ts';
import { readFormatName } from '../../storage/file/checkpoint/format.ts';
import { type Restored, type RestoreOptions, restoreTable } from '../../storage/file/restore.ts';
import { type VerifiedStore, verifyFiles } from '../../storage/file/verify.ts';
import { OrderedTable } from '../../storage/table/ordered-table.ts';
import { loadServerStores } from '../etcd-package.ts';

/** Reads and verifies the whole backup before it changes the directory. */
export async function restore(
  backup: AsyncIterable<Bytes> | Iterable<Bytes>,
  path: string,
  options: Omit<RestoreOptions, 'format'> = {},
): Promise<Restored> {
  const table = new OrderedTable();
  for await (const entries of readBackup(backup)) {
    for (const { key, value } of entries) table.put(key, value);
  }
  const format = LOCKS_FORMAT.progress(table)
    ? LOCKS_FORMAT
    : (await loadServerStores()).SERVER_FORMAT;
  return await restoreTable(table, path, { ...options, format });
}

export async function verifyStore(path: string): Promise<VerifiedStore> {
  const isOfServer = readFormatName(path) === 'server';
  return await verifyFiles(
    path,
    isOfServer ? (await loadServerStores()).SERVER_FORMAT : LOCKS_FORMAT,
  );
}
