import { LIMITS, type Query, type StoredRecord } from '../../backend/contract.ts';
import { readPages } from '../../backend/pages.ts';
import type { LockClient } from '../../client/client.ts';
import { Command } from '../command.ts';
import { URL_OPTION } from '../options.ts';
import { request } from '../requests.ts';

export function keyCommand(name: string) {
  return new Command(name)
    .argument('<key>')
    .option('--prefix', 'Match every key that starts with the given key')
    .option('--json', 'Output one JSON object per line')
    .option(...URL_OPTION);
}

/**
 * Yields one key's record, or all records with a prefix. Each page is small enough to delete in a
 * single write.
 */
export async function* readRecords(
  locks: LockClient,
  key: string,
  isPrefix = false,
): AsyncGenerator<readonly StoredRecord[]> {
  const read = (query: Query) => request(locks, (signal) => locks.backend.records(query, signal));
  if (isPrefix) yield* readPages(read, key, LIMITS.items);
  else yield (await read({ exactly: [key] })).items;
}
