/**
 * Restores a store from a backup's table, replacing the old store with a single atomic rename.
 *
 * New tokens will be higher than every token in the backup, every token recorded in this directory,
 * the clock, and `above`. The new floor is recorded before the rename.
 */
import type { Clock } from '../../base/clock.ts';
import { systemClock } from '../../base/node/system.ts';
import { HoldfastError } from '../../model/errors.ts';
import { checkAdvance } from '../../model/new-epoch.ts';
import type { Token } from '../../model/token.ts';
import type { OrderedTable } from '../table/ordered-table.ts';
import { Checkpoints } from './checkpoint/checkpoints.ts';
import { removeSegmentsBefore } from './files.ts';
import { startWithoutJournal } from './journal/recovery.ts';
import {
  NO_RECORD,
  type ProgressRecord,
  raiseProgressFile,
  readProgressFile,
  recordInode,
  removeProgressFile,
} from './progress-file.ts';
import { takeDirectory } from './take-directory.ts';
import type { StoredTokens } from './tokens.ts';

export interface RestoreOptions {
  readonly tokens: StoredTokens;
  /**
   * A floor for new tokens. Set it if the old store's tokens were ahead of this machine's clock.
   */
  readonly above?: Token;
  readonly clock?: Clock;
}

export interface Restored {
  /** All new tokens are higher than this. */
  readonly lastToken: number;
  readonly records: number;
}

/** Restores the backup to `path`, which must be missing, empty, or a store that isn't in use. */
export async function restoreTable(
  table: OrderedTable,
  path: string,
  { tokens, above = 0, clock = systemClock }: RestoreOptions,
): Promise<Restored> {
  checkAdvance(above);
  const records = table.recordCount;
  const owned = await takeDirectory(path, { role: 'exclusive', isReplaced: true });
  try {
    const { directory, ownership, areFormerOwnersGone } = owned;
    const known = knownProgress(directory, above);
    const lastToken = tokens.beginEpoch(table, Math.max(known.lastToken, above), clock.wall());
    const { term } = ownership;
    raiseProgressFile(directory, term, { lastToken });
    const start = startWithoutJournal(term, { term, sequence: known.sequence + 1, sum: 0 });
    const checkpoints = new Checkpoints(directory, ownership, areFormerOwnersGone);
    await checkpoints.write(table, start);
    await checkpoints.close();
    recordInode(directory);
    await removeSegmentsBefore(directory, start.segment);
    return { lastToken, records };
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
