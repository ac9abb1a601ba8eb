/** Errors thrown by the file store. */

import { diskAdvice } from '../../base/node/disk-advice.ts';
import { errorMessage, HoldfastError, type Outcome } from '../../model/errors.ts';

export function fencedOut(): HoldfastError {
  return new HoldfastError(
    'unavailable',
    'Another process has taken over this store, so this process can no longer write to it.',
    { outcome: 'unknown' },
  );
}

export function ownedElsewhere(): HoldfastError {
  return new HoldfastError('store-in-use', 'Another process just took over the store.');
}

export function storeTooNew(found: number, known: number): HoldfastError {
  return new HoldfastError(
    'unsupported',
    `The store uses format ${found}, but this version only reads formats up to ${known}. Upgrade Holdfast.`,
  );
}

const KEEP =
  'Nothing was changed. Keep the files, and restore a backup with "holdfast store restore"';

export function damagedFile(name: string): HoldfastError {
  return new HoldfastError(
    'corrupt',
    `The store can't be read because ${name} is damaged. ${KEEP}.`,
  );
}

export function missingFile(name: string): HoldfastError {
  return new HoldfastError(
    'corrupt',
    `The store can't be read because ${name} is missing. ${KEEP}.`,
  );
}

export function truncatedFile(name: string): HoldfastError {
  return new HoldfastError(
    'corrupt',
    `The store can't be read because ${name} is truncated. ${KEEP}.`,
  );
}

export function mixedFiles(path: string): HoldfastError {
  return new HoldfastError(
    'corrupt',
    `The files in ${path} don't match, because some come from another copy of the store. ${KEEP}.`,
  );
}

export function olderFiles(path: string): HoldfastError {
  return new HoldfastError(
    'corrupt',
    `The files in ${path} come from an older copy of the store and are missing later changes. ${KEEP} ` +
      'so that no fencing token is issued twice.',
  );
}

export function tooLarge(bytes: number, quotaBytes: number): HoldfastError {
  const mib = (count: number): number => Math.ceil(count / 2 ** 20);
  return new HoldfastError(
    'no-space',
    `The store holds ${mib(bytes)} MiB, which exceeds its memory quota of ${mib(quotaBytes)} MiB. Raise ` +
      'quotaBytes, or give the process more memory.',
  );
}

export function journalDeleted(): HoldfastError {
  return new HoldfastError(
    'storage-failed',
    "The store's files were deleted, moved, or replaced while it was in use, so the latest writes aren't in this directory. Put the files back, or restore a backup.",
  );
}

export function isNoSpace(error: unknown): boolean {
  const { code } = (error ?? {}) as { code?: unknown };
  return code === 'ENOSPC' || code === 'EDQUOT';
}

/** Returns whether the process is temporarily out of file descriptors or memory. */
export function isOutOfResources(error: unknown): boolean {
  const { code } = (error ?? {}) as { code?: unknown };
  return ['EMFILE', 'ENFILE', 'ENOMEM', 'EAGAIN', 'EINTR'].includes(String(code));
}

/** Wraps a failed write or sync. The batch may or may not have reached the disk. */
export function storageFailed(error: unknown, outcome: Outcome = 'unknown'): HoldfastError {
  if (HoldfastError.is(error)) return error;
  const message = errorMessage(error);
  return new HoldfastError(
    'storage-failed',
    `A write to the disk failed (${message}). No acknowledged changes were lost. Check the disk, and ` +
      'reopen the store if calls keep failing.',
    { outcome, cause: error },
  );
}

/** Adds a suggested fix to a file system error from opening a store. Other errors pass through. */
export function openingFailed(path: string, error: unknown): unknown {
  const { code } = (error ?? {}) as { code?: unknown };
  if (HoldfastError.is(error) || typeof code !== 'string' || code.startsWith('ERR_')) return error;
  const text = `Can't open the store at ${path}: ${diskAdvice(error)}`;
  return new HoldfastError('storage-failed', text, { cause: error });
}

/** Passes a `HoldfastError` through, and reports any other exception as a bug. */
export function storeStoppedError(error: unknown): HoldfastError {
  if (HoldfastError.is(error)) return error;
  return new HoldfastError(
    'internal',
    `An internal error stopped the store (${errorMessage(error)}). No acknowledged changes were lost. ` +
      'If calls keep failing, reopen the store. Please report this bug.',
    { cause: error },
  );
}
