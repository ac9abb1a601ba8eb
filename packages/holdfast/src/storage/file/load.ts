/** Loads a store from its newest checkpoint and the journal, without modifying any files. */

import { OrderedTable } from '../table/ordered-table.ts';
import { loadCheckpoint } from './checkpoint/format.ts';
import { missingFile, mixedFiles, olderFiles, tooLarge } from './errors.ts';
import { checkpointsIn } from './files.ts';
import { applyChanges } from './journal/changes.ts';
import { type Recovered, recover } from './journal/recovery.ts';
import { isOriginal, readDirectoryId, readProgressFile } from './progress-file.ts';

/**
 * How far live data may exceed the quota at startup, so that a full store can still be reopened.
 */
const QUOTA_SLACK = 1.25;
const QUOTA_SLACK_BYTES = 2 ** 25;
/** Extra allowance while loading, because the rest of the journal may delete enough data to fit. */
const REPLAY_BYTES_MAX = 2 ** 28;

export interface Loaded extends Recovered {
  readonly table: OrderedTable;
  /** Whether the checkpoint was written in another directory and copied here. */
  readonly isForeign: boolean;
}

/** Loads the store. A `quotaBytes` of 0 means no limit. */
export async function loadStore(directory: string, quotaBytes = 0): Promise<Loaded> {
  const table = new OrderedTable();
  const limit = quotaBytes === 0 ? Infinity : QUOTA_SLACK * quotaBytes + QUOTA_SLACK_BYTES;
  const ensureFits = (bytes: number, most = limit + REPLAY_BYTES_MAX): void => {
    if (bytes > most) throw tooLarge(bytes, quotaBytes);
  };
  const newest = checkpointsIn(directory).at(-1);
  if (!newest) throw missingFile('the checkpoint');
  const start = await loadCheckpoint(directory, newest, table, ensureFits);
  const { directoryId } = start;
  const isForeign = directoryId !== 0 && directoryId !== readDirectoryId(directory);
  if (isForeign && isOriginal(directory)) throw mixedFiles(directory);
  const recovered = await recover(directory, start, (changes) => {
    applyChanges(table, changes);
    ensureFits(table.usedBytes);
  });
  ensureFits(table.usedBytes, limit);
  const known = readProgressFile(directory);
  const isOlder =
    known && (known.term > recovered.term || known.sequence > recovered.position.sequence);
  if (isOlder) throw olderFiles(directory);
  return { ...recovered, table, isForeign };
}
