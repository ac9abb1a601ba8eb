import { LIMITS, type Query, type StoredRecord } from '../../backend/contract.ts';
import { readPages } from '../../backend/pages.ts';
import type { LockClient } from '../../client/client.ts';
import { Command } from '../command.ts';
import { URL_OPTION } from '../options.ts';
import { request } from '../requests.ts';

export function keyCommand(name: string) {
  return new Command(name)
    .argument('<key>')
    .option('--prefix', 'all keys that begin with the key')
    .option('--json', 'for programs: one JSON object per line')
    .option(...URL_OPTION);
}

/** Yields the record of a key, or all with a prefix. A page is small enough to be deleted in one write. */
export async function* readRecords(
  locks: LockClient,
  key: string,
  isPrefix = false,
): AsyncGenerator<readonly StoredRecord[]> {
  const read = (query: Query) => request(locks, (signal) => locks.backend.records(query, signal));
  if (isPrefix) yield* readPages(read, key, LIMITS.items);
  else yield (await read({ exactly: [key] })).items;
}
