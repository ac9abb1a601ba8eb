/** Loads a store from its newest checkpoint and the journal, without modifying any files. */

import { OrderedTable } from '../table/ordered-table.ts';
import { loadCheckpoint } from './checkpoint/format.ts';
import { checkFormat, missingFile, mixedFiles, olderFiles, tooLarge } from './errors.ts';
import { checkpointsIn } from './files.ts';
import type { Format } from './format.ts';
import { applyChanges } from './journal/changes.ts';
import { type Recovered, recover } from './journal/recovery.ts';
import { isOriginal, readDirectoryId, readProgressFile } from './progress-file.ts';

/**
 * How far live data may exceed the quota at startup, so that a full store can still be reopened.
 */
const QUOTA_SLACK = 1.25;
const QUOTA_SLACK_BYTES = 2 ** 25;
/**
 * Extra allowance for past revisions at startup. The log always retains the latest changes with
 * their old and new values, even if that exceeds its size limit.
 */
const PAST_REVISIONS_BYTES_MAX = 2 ** 28;

export interface Loaded extends Recovered {
  readonly table: OrderedTable;
  /** Whether the checkpoint was written in another directory and copied here. */
  readonly isForeign: boolean;
}

/** Loads the store. A `quotaBytes` of 0 means no limit. */
export async function loadStore(
  directory: string,
  { name, log }: Format,
  quotaBytes = 0,
): Promise<Loaded> {
  const table = new OrderedTable();
  const limit = quotaBytes === 0 ? Infinity : QUOTA_SLACK * quotaBytes + QUOTA_SLACK_BYTES;
  const ensureFits = (bytes: number, most = limit + PAST_REVISIONS_BYTES_MAX): void => {
    if (bytes > most) throw tooLarge(bytes, quotaBytes);
  };
  const newest = checkpointsIn(directory).at(-1);
  if (!newest) throw missingFile('the checkpoint');
  const start = await loadCheckpoint(directory, newest, table, ensureFits);
  checkFormat(directory, start.format, name);
  const { directoryId } = start;
  const isForeign = directoryId !== 0 && directoryId !== readDirectoryId(directory);
  if (isForeign && isOriginal(directory)) throw mixedFiles(directory);
  const recovered = await recover(directory, start, (changes) => {
    applyChanges(table, changes, log);
    ensureFits(table.usedBytes);
  });
  ensureFits(table.usedBytes - (log?.bytes(table) ?? 0), limit);
  const known = readProgressFile(directory);
  const isOlder =
    known && (known.term > recovered.term || known.sequence > recovered.position.sequence);
  if (isOlder) throw olderFiles(directory);
  return { ...recovered, table, isForeign };
}
