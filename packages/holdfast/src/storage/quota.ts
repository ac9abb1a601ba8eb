/** Size limits for the file store, which keeps all its data in memory. */
import { totalmem } from 'node:os';
import { invalidArgument } from '../model/errors.ts';

/** A table can address 32 GiB, but snapshots and fragmentation use some of that. */
const QUOTA_BYTES_MAX = 16 * 2 ** 30;
const DEFAULT_QUOTA_BYTES_MAX = 2 ** 31;

/** Returns half of the machine's or container's memory, capped at 2 GiB. */
export function defaultQuotaBytes(): number {
  const allowed = process.constrainedMemory();
  const bytes = allowed > 0 ? Math.min(allowed, totalmem()) : totalmem();
  return Math.min(Math.floor(bytes / 2), DEFAULT_QUOTA_BYTES_MAX);
}

/** Validates a quota, where 0 means the maximum. Throws `invalid-argument` if it's out of range. */
export function parseQuota(given: number): number {
  const quotaBytes = given || QUOTA_BYTES_MAX;
  if (!(quotaBytes > 0 && quotaBytes <= QUOTA_BYTES_MAX)) {
    throw invalidArgument(
      `quotaBytes must be between 0 and ${QUOTA_BYTES_MAX}, but got ${quotaBytes}.`,
    );
  }
  return quotaBytes;
}
