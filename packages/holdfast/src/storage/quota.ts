/** How much data a store on files may hold. All of it is in memory. */
import { totalmem } from 'node:os';
import { invalidArgument } from '../model/errors.ts';

/** A table can address 32 GiB. Snapshots and fragmentation take a part of that. */
const QUOTA_BYTES_MAX = 16 * 2 ** 30;
const DEFAULT_QUOTA_BYTES_MAX = 2 ** 31;

/** Half of the memory of this machine or container, and at most 2 GiB. */
export function defaultQuotaBytes(): number {
  const allowed = process.constrainedMemory();
  const bytes = allowed > 0 ? Math.min(allowed, totalmem()) : totalmem();
  return Math.min(Math.floor(bytes / 2), DEFAULT_QUOTA_BYTES_MAX);
}

/** 0 stands for the maximum. Errors: `invalid-argument`. */
export function parseQuota(given: number): number {
  const quotaBytes = given || QUOTA_BYTES_MAX;
  if (!(quotaBytes > 0 && quotaBytes <= QUOTA_BYTES_MAX)) {
    throw invalidArgument(`quotaBytes is ${quotaBytes}; it must be from 0 to ${QUOTA_BYTES_MAX}`);
  }
  return quotaBytes;
}
