/**
 * Restores a store from a backup. The whole backup is read and verified first. One rename then replaces the old
 * store by the new one.
 *
 * New tokens are above each of these: those of the backup, those used in this directory, the clock, and `above`.
 * The new era and revision are recorded before the rename.
 */
import { type Bytes, EMPTY } from '../../base/bytes.ts';
import type { Clock } from '../../base/clock.ts';
import { systemClock } from '../../base/node/system.ts';
import { readBackup } from '../../kv/mvcc/backup.ts';
import { HoldfastError } from '../../model/errors.ts';
import { checkRaise } from '../../model/new-history.ts';
import type { Token } from '../../model/token.ts';
import { OrderedTable } from '../table/ordered-table.ts';
import { Checkpoints } from './checkpoint/checkpoints.ts';
import {
  type EraRecord,
  eraFileWrittenAtMs,
  NO_RECORD,
  raiseEraFile,
  readEraFile,
  recordInode,
  removeEraFile,
} from './era-file.ts';
import { removeSegmentsBefore } from './files.ts';
import { startWithoutJournal } from './journal/recovery.ts';
import { beginNewHistory } from './new-history.ts';
import { takeDirectory } from './take-directory.ts';

export interface RestoreOptions {
  /** New tokens are above this one. Needed if the former store was ahead of this machine's clock. */
  readonly above?: Token;
  readonly clock?: Clock;
  readonly allowFuse?: boolean;
}

export interface Restored {
  readonly era: number;
  /** The first revision of the restored history. Everything before it counts as compacted. */
  readonly revision: number;
  readonly records: number;
}

/** Restores the backup to `path`, which must be missing, empty, or a store that no process uses. */
export async function restore(
  backup: AsyncIterable<Bytes> | Iterable<Bytes>,
  path: string,
  { above = 0, allowFuse, clock = systemClock }: RestoreOptions = {},
): Promise<Restored> {
  checkRaise(0, above);
  const table = new OrderedTable();
  for await (const entries of readBackup(backup)) {
    for (const { key, value } of entries) table.put(key, value);
  }
  const records = table.count(EMPTY, undefined);
  const owned = await takeDirectory(path, { allowFuse, isReplaced: true });
  try {
    const { directory, ownership, areFormerOwnersGone } = owned;
    const known = knownProgress(directory, above);
    const revision = Math.max(known.revision, above);
    const highest = { ...known, revision, atMs: eraFileWrittenAtMs(directory) };
    const next = beginNewHistory(table, highest, clock.wall());
    const { term } = ownership;
    raiseEraFile(directory, term, { era: next.era, revision: next.revision });
    const start = startWithoutJournal(term, { term, sequence: known.sequence + 1, sum: 0 });
    const checkpoints = new Checkpoints(directory, ownership, areFormerOwnersGone);
    await checkpoints.write(table, start);
    await checkpoints.close();
    recordInode(directory);
    await removeSegmentsBefore(directory, start.segment);
    return { era: next.era, revision: next.revision, records };
  } finally {
    await owned.close();
  }
}

/** If the file `era` is damaged, only the operator can know how far tokens have risen. */
function knownProgress(directory: string, above: number): EraRecord {
  try {
    return readEraFile(directory) ?? NO_RECORD;
  } catch (error) {
    if (!HoldfastError.is(error, 'corrupt')) throw error;
    if (above > 0) {
      removeEraFile(directory);
      return NO_RECORD;
    }
    throw new HoldfastError(
      'corrupt',
      'the file "era" of the store is damaged; it records how far tokens have risen. Restore ' +
        'with --above and the highest token that a guard has seen',
      { cause: error },
    );
  }
}
