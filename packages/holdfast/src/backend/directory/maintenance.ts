/** Restores and verifies a directory that isn't in use. */
import type { Bytes } from '../../base/bytes.ts';
import { invalidArgument } from '../../model/errors.ts';
import { readBackup } from '../../storage/backup.ts';
import { type Restored, type RestoreOptions, restoreTable } from '../../storage/file/restore.ts';
import { type VerifiedStore, verifyFiles } from '../../storage/file/verify.ts';
import { OrderedTable } from '../../storage/table/ordered-table.ts';
import { STORED_TOKENS } from './tokens.ts';

/** Reads and verifies the whole backup before it changes the directory. */
export async function restore(
  backup: AsyncIterable<Bytes> | Iterable<Bytes>,
  path: string,
  options: Omit<RestoreOptions, 'tokens'> = {},
): Promise<Restored> {
  const table = new OrderedTable();
  for await (const entries of readBackup(backup)) {
    for (const { key, value } of entries) table.put(key, value);
  }
  if (STORED_TOKENS.readLast(table) === undefined)
    throw invalidArgument("This file isn't a backup of a Holdfast directory.");
  return await restoreTable(table, path, { ...options, tokens: STORED_TOKENS });
}

export function verifyStore(path: string): Promise<VerifiedStore> {
  return verifyFiles(path, STORED_TOKENS);
}
