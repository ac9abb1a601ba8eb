/**
 * Chooses revision and era for a restored store, so that its tokens are above all that were granted before.
 *
 * It is unknown how far tokens have risen since the backup, and the same backup may have been restored elsewhere. So
 * the clock decides. The new revision is the number of 10-microsecond steps since 2020. A store is ahead of that number
 * only if it has averaged more than 100,000 revisions a second since its start. The new era is at least the number of
 * days since 2020.
 */
import { REVISION_MAX } from './token.ts';

export const FIRST_MS: number = Date.UTC(2020, 0, 1);
export const REVISIONS_PER_MS = 100;
export const REVISIONS_PER_DAY: number = 86_400_000 * REVISIONS_PER_MS;
/** If the clock is far ahead, half of all revisions and eras are still left for normal use. */
export const CLOCK_REVISION_MAX: number = (REVISION_MAX + 1) / 2;

export function revisionByClock(wallMs: number): number {
  return Math.min(CLOCK_REVISION_MAX, Math.floor((wallMs - FIRST_MS) * REVISIONS_PER_MS));
}

export function eraByClock(wallMs: number): number {
  return Math.floor(revisionByClock(wallMs) / REVISIONS_PER_DAY);
}
