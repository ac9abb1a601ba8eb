/**
 * Restores a store from a backup's table, replacing the old store with a single atomic rename.
 *
 * New tokens will be higher than every token in the backup, every token recorded in this directory,
 * the clock, and `above`. The new epoch number and revision are recorded before the rename.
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
  /**
   * A floor for new tokens. Set it if the old store's tokens were ahead of this machine's clock.
   */
  readonly above?: Token;
  readonly clock?: Clock;
  readonly allowFuse?: boolean;
}

export interface Restored {
  readonly epochNumber: number;
  /** The new epoch's first revision. All earlier revisions are treated as compacted. */
  readonly revision: number;
  readonly records: number;
}

/** Restores the backup to `path`, which must be missing, empty, or a store that isn't in use. */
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

/** Reads the progress file. If it's corrupt, only the operator can know how high the tokens got. */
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
      'The store\'s "epoch" file is damaged, so the highest token issued is unknown. Restore ' +
        'with --above set to the highest token that any guard has seen.',
      { cause: error },
    );
  }
}
