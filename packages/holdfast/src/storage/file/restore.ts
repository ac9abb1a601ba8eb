/**
 * Restores a store from the table of a backup. One rename replaces the old store by the new one.
 *
 * New tokens are above each of these: those of the backup, those used in this directory, the clock, and `above`.
 * The new epoch number and revision are recorded before the rename.
 */
import { EMPTY } from '../../base/bytes.ts';
import type { Clock } from '../../base/clock.ts';
import { systemClock } from '../../base/node/system.ts';
import { HoldfastError } from '../../model/errors.ts';
import { checkRaise } from '../../model/new-epoch.ts';
import type { Token } from '../../model/token.ts';
import type { OrderedTable } from '../table/ordered-table.ts';
import { Checkpoints } from './checkpoint/checkpoints.ts';
import { removeSegmentsBefore } from './files.ts';
import type { Format } from './format.ts';
import { startWithoutJournal } from './journal/recovery.ts';
import {
  NO_RECORD,
  type ProgressRecord,
  progressFileWrittenAtMs,
  raiseProgressFile,
  readProgressFile,
  recordInode,
  removeProgressFile,
} from './progress-file.ts';
import { takeDirectory } from './take-directory.ts';

export interface RestoreOptions {
  readonly format: Format;
  /** New tokens are above this one. Needed if the former store was ahead of this machine's clock. */
  readonly above?: Token;
  readonly clock?: Clock;
  readonly allowFuse?: boolean;
}

export interface Restored {
  readonly epochNumber: number;
  /** The first revision of the restored epoch. Everything before it counts as compacted. */
  readonly revision: number;
  readonly records: number;
}

/** Restores the backup to `path`, which must be missing, empty, or a store that no process uses. */
export async function restoreTable(
  table: OrderedTable,
  path: string,
  { format, above = 0, allowFuse, clock = systemClock }: RestoreOptions,
): Promise<Restored> {
  checkRaise(0, above);
  const records = table.count(EMPTY, undefined);
  const owned = await takeDirectory(path, { format, allowFuse, isReplaced: true });
  try {
    const { directory, ownership, areFormerOwnersGone } = owned;
    const known = knownProgress(directory, above);
    const revision = Math.max(known.revision, above);
    const highest = { ...known, revision, atMs: progressFileWrittenAtMs(directory) };
    const next = format.beginEpoch(table, highest, clock.wall());
    const { term } = ownership;
    raiseProgressFile(directory, term, {
      epochNumber: next.epochNumber,
      revision: next.revision,
    });
    const start = startWithoutJournal(term, { term, sequence: known.sequence + 1, sum: 0 });
    const checkpoints = new Checkpoints(directory, ownership, areFormerOwnersGone);
    await checkpoints.write(table, { ...start, format: format.name });
    await checkpoints.close();
    recordInode(directory);
    await removeSegmentsBefore(directory, start.segment);
    return { epochNumber: next.epochNumber, revision: next.revision, records };
  } finally {
    await owned.close();
  }
}

/** If the progress file is damaged, only the operator can know how far tokens have risen. */
function knownProgress(directory: string, above: number): ProgressRecord {
  try {
    return readProgressFile(directory) ?? NO_RECORD;
  } catch (error) {
    if (!HoldfastError.is(error, 'corrupt')) throw error;
    if (above > 0) {
      removeProgressFile(directory);
      return NO_RECORD;
    }
    throw new HoldfastError(
      'corrupt',
      'the file "epoch" of the store is damaged; it records how far tokens have risen. Restore ' +
        'with --above and the highest token that a guard has seen',
      { cause: error },
    );
  }
}
