/** Selects the records that go into a key-value store's backup. */
import {
  type BackupEntry,
  type Bytes,
  EMPTY,
  encodeBackup,
  equalBytes,
  readEntries,
  type TableReader,
} from 'holdfast/internal';
import { PRIVATE_KEYS } from '../model/own-keys.ts';
import { LOG_END, LOG_START, liveKey } from './layout.ts';

const OMITTED = PRIVATE_KEYS.map(liveKey);

/** Encodes the table without private keys, and without the log: after a restore, all of it counts as compacted. */
export function dump(table: TableReader): Generator<Bytes> {
  return encodeBackup(keptEntries(table));
}

function* keptEntries(table: TableReader): Generator<BackupEntry> {
  for (const entry of readEntries(table, EMPTY, LOG_START)) {
    if (!OMITTED.some((key) => equalBytes(key, entry.key))) yield entry;
  }
  yield* readEntries(table, LOG_END);
}
