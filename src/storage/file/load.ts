/** Loads a store from its newest checkpoint and the journal. Changes no file. */
import { logBytes } from '../../kv/mvcc/layout.ts';
import { OrderedTable } from '../table/ordered-table.ts';
import { loadCheckpoint } from './checkpoint/format.ts';
import { isOriginal, readDirectoryId, readEraFile } from './era-file.ts';
import { missingFile, mixedFiles, olderFiles, tooLarge } from './errors.ts';
import { checkpointsIn } from './files.ts';
import { applyChanges } from './journal/changes.ts';
import { type Recovered, recover } from './journal/recovery.ts';

/** At opening, the data without history may exceed the quota by this much, so that a full store can be reopened. */
const QUOTA_SLACK = 1.25;
const QUOTA_SLACK_BYTES = 2 ** 25;
/**
 * The allowance for history at opening. The history always keeps the newest changes with their old and new
 * values, even beyond its limit.
 */
const HISTORY_BYTES_MAX = 2 ** 28;

export interface Loaded extends Recovered {
  readonly table: OrderedTable;
  /** The checkpoint was written in another directory, of which this one is a copy. */
  readonly isForeign: boolean;
}

/** With a `quotaBytes` of 0 there is no limit. */
export async function loadStore(directory: string, quotaBytes: number): Promise<Loaded> {
  const table = new OrderedTable();
  const limit = quotaBytes === 0 ? Infinity : QUOTA_SLACK * quotaBytes + QUOTA_SLACK_BYTES;
  const ensureFits = (bytes: number, most = limit + HISTORY_BYTES_MAX): void => {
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
  ensureFits(table.usedBytes - logBytes(table), limit);
  const known = readEraFile(directory);
  const isOlder =
    known && (known.term > recovered.term || known.sequence > recovered.position.sequence);
  if (isOlder) throw olderFiles(directory);
  return { ...recovered, table, isForeign };
}
