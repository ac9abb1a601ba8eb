/**
 * Chooses revision and epoch number for a new or restored store, so that its tokens are above all that were granted before.
 *
 * It is unknown how far tokens have risen since the backup, and the same backup may have been restored elsewhere. So
 * the clock decides. The new revision is the number of 10-microsecond steps since 2020. A store is ahead of that number
 * only if it has averaged more than 100,000 revisions a second since its start. The new epoch number is at least the number of
 * days since 2020.
 */
import { invalidArgument } from './errors.ts';

export const REVISION_MAX: number = 2 ** 48 - 1;
export const EPOCH_NUMBER_MAX: number = 2 ** 15 - 1;

export const FIRST_MS: number = Date.UTC(2020, 0, 1);
export const REVISIONS_PER_MS = 100;
const REVISIONS_PER_DAY: number = 86_400_000 * REVISIONS_PER_MS;
/** If the clock is far ahead, half of all revisions and epoch numbers are still left for normal use. */
const CLOCK_REVISION_MAX: number = (REVISION_MAX + 1) / 2;
/** Tokens can be advanced this far, which leaves a quarter of all revisions. */
const ADVANCE_MAX = 1.5 * CLOCK_REVISION_MAX;
/** A new epoch adds at least this much to a revision that is ahead of the clock. */
const RESTORE_GAP = 1_000_000_000;

/** Checks the arguments of `Kv.raiseEpoch`. Errors: `invalid-argument`. */
export function checkRaise(epochNumber: number, above = 0): void {
  if (!Number.isInteger(epochNumber) || epochNumber < 0 || epochNumber > EPOCH_NUMBER_MAX) {
    throw invalidArgument(`the epoch number ${epochNumber} is not in 0..${EPOCH_NUMBER_MAX}`);
  }
  if (!Number.isInteger(above) || above < 0 || above > ADVANCE_MAX) {
    throw invalidArgument(
      `tokens cannot be advanced to ${above}: pass a token that was granted, at most ${ADVANCE_MAX}`,
    );
  }
}

export function revisionByClock(wallMs: number): number {
  return Math.min(CLOCK_REVISION_MAX, Math.floor((wallMs - FIRST_MS) * REVISIONS_PER_MS));
}

/** The first revision of an epoch that follows a loss of data. `known` is the highest one that is remembered. */
export function revisionAfterLoss(known: number, wallMs: number): number {
  const byClock = revisionByClock(wallMs);
  // The known revision may come from a clock that was ahead. Adding the time of day then still orders two restores
  // on one day.
  return byClock > known
    ? byClock
    : known + RESTORE_GAP + (Math.max(byClock, 0) % REVISIONS_PER_DAY);
}

export function epochNumberByClock(wallMs: number): number {
  return Math.floor(revisionByClock(wallMs) / REVISIONS_PER_DAY);
}
