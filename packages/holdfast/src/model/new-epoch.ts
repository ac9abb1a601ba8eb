/**
 * Picks the starting revision and epoch number for a new or restored store, so that its fencing
 * tokens are higher than any issued before.
 *
 * We can't know how far tokens advanced after the backup was taken, and the same backup may have
 * been restored elsewhere, so we derive both numbers from the clock. The new revision is the number
 * of 10-microsecond steps since 2020. A store can only get ahead of that by averaging more than
 * 100,000 revisions per second since it started. The new epoch number is at least the number of
 * days since 2020.
 */
import { invalidArgument } from './errors.ts';

export const REVISION_MAX: number = 2 ** 48 - 1;
const EPOCH_NUMBER_MAX: number = 2 ** 15 - 1;

export const FIRST_MS: number = Date.UTC(2020, 0, 1);
export const REVISIONS_PER_MS = 100;
const REVISIONS_PER_DAY: number = 86_400_000 * REVISIONS_PER_MS;
/**
 * This cap leaves half of all revisions and epoch numbers for normal use, even if the clock is far
 * in the future.
 */
const CLOCK_REVISION_MAX: number = (REVISION_MAX + 1) / 2;
/** The highest value that tokens can be advanced to, which leaves a quarter of all revisions. */
const ADVANCE_MAX = 1.5 * CLOCK_REVISION_MAX;
/** If the revision is already ahead of the clock, a new epoch advances it by at least this much. */
const RESTORE_GAP = 1_000_000_000;

/** Throws `invalid-argument` if the arguments to `Kv.raiseEpoch` are out of range. */
export function checkRaise(epochNumber: number, above = 0): void {
  if (!Number.isInteger(epochNumber) || epochNumber < 0 || epochNumber > EPOCH_NUMBER_MAX) {
    throw invalidArgument(
      `The epoch number must be an integer from 0 to ${EPOCH_NUMBER_MAX}, but got ${epochNumber}.`,
    );
  }
  if (!Number.isInteger(above) || above < 0 || above > ADVANCE_MAX) {
    throw invalidArgument(
      `Can't advance fencing tokens to ${above}. Pass a token that was actually issued, no higher than ${ADVANCE_MAX}.`,
    );
  }
}

export function revisionByClock(wallMs: number): number {
  return Math.min(CLOCK_REVISION_MAX, Math.floor((wallMs - FIRST_MS) * REVISIONS_PER_MS));
}

/**
 * Returns the first revision to use after data loss. `known` is the highest revision that we still
 * have a record of.
 */
export function revisionAfterLoss(known: number, wallMs: number): number {
  const byClock = revisionByClock(wallMs);
  // The known revision may have come from a clock that was ahead. In that case, adding the time of
  // day keeps two restores on the same day in order.
  return byClock > known
    ? byClock
    : known + RESTORE_GAP + (Math.max(byClock, 0) % REVISIONS_PER_DAY);
}

export function epochNumberByClock(wallMs: number): number {
  return Math.floor(revisionByClock(wallMs) / REVISIONS_PER_DAY);
}
