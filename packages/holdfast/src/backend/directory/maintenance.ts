/** Restores and verifies a directory that isn't in use. */
import type { Bytes } from '../../base/bytes.ts';
import { readBackup } from '../../storage/backup.ts';
import { type Restored, type RestoreOptions, restoreTable } from '../../storage/file/restore.ts';
import { type VerifiedStore, verifyFiles } from '../../storage/file/verify.ts';
import { OrderedTable } from '../../storage/table/ordered-table.ts';
import { LOCKS_FORMAT } from './format.ts';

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
  return await restoreTable(table, path, { ...options, format: LOCKS_FORMAT });
}

export function verifyStore(path: string): Promise<VerifiedStore> {
  return verifyFiles(path, LOCKS_FORMAT);
}
