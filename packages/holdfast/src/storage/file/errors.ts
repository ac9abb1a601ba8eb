/** The errors of the store on files. Each message says what to do. */

import { diskAdvice } from '../../base/node/disk-advice.ts';
import { errorMessage, HoldfastError, type Outcome } from '../../model/errors.ts';
import type { FormatName } from './format.ts';

export function fencedOut(): HoldfastError {
  return new HoldfastError(
    'unavailable',
    'another process has taken over this store; this process no longer writes to it',
    { outcome: 'unknown' },
  );
}

export function ownedElsewhere(): HoldfastError {
  return new HoldfastError('store-in-use', 'another process took over the store just now');
}

export function storeTooNew(found: number, known: number): HoldfastError {
  return new HoldfastError(
    'unsupported',
    `the store has format ${found}, and this program reads formats up to ${known}: upgrade holdfast`,
  );
}

const FORMAT_ADVICE: Readonly<Record<FormatName, string>> = {
  server: 'belongs to "holdfast server run": run the server on it and connect to its etcd:// URL',
  locks: 'is shared by programs, without a server: connect to the directory itself',
};

/** Errors: `unsupported`. */
export function checkFormat(path: string, found: FormatName | undefined, wanted: FormatName): void {
  if (found === undefined || found === wanted) return;
  const text = `the store at ${path} ${FORMAT_ADVICE[found]}, or use another directory. Nothing was changed`;
  throw new HoldfastError('unsupported', text);
}

const KEEP = 'Nothing was changed. Keep the files, and restore a backup (holdfast store restore)';

export function damagedFile(name: string): HoldfastError {
  return new HoldfastError('corrupt', `${name} is damaged. ${KEEP}`);
}

export function missingFile(name: string): HoldfastError {
  return new HoldfastError('corrupt', `${name} is missing. ${KEEP}`);
}

export function truncatedFile(name: string): HoldfastError {
  return new HoldfastError('corrupt', `${name} has been cut off. ${KEEP}`);
}

export function mixedFiles(path: string): HoldfastError {
  return new HoldfastError(
    'corrupt',
    `the files in ${path} do not belong together: some come from another copy. ${KEEP}`,
  );
}

export function olderFiles(path: string): HoldfastError {
  return new HoldfastError(
    'corrupt',
    `the files in ${path} come from an older copy: later changes of this store are missing. ${KEEP}, ` +
      'so that no token is granted twice',
  );
}

export function tooLarge(bytes: number, quotaBytes: number): HoldfastError {
  const mib = (count: number): number => Math.ceil(count / 2 ** 20);
  return new HoldfastError(
    'no-space',
    `the store holds ${mib(bytes)} MiB, and its quota is ${mib(quotaBytes)} MiB of memory: raise ` +
      'quotaBytes (--quota-bytes), or give the process more memory',
  );
}

export function journalDeleted(): HoldfastError {
  return new HoldfastError(
    'storage-failed',
    'the files of the store were deleted, moved or replaced while it was in use: what was written last is not in this directory; put the files back, or restore a backup',
  );
}

export function isNoSpace(error: unknown): boolean {
  const { code } = (error ?? {}) as { code?: unknown };
  return code === 'ENOSPC' || code === 'EDQUOT';
}

/** The process lacks file descriptors or memory for the moment. */
export function isOutOfResources(error: unknown): boolean {
  const { code } = (error ?? {}) as { code?: unknown };
  return ['EMFILE', 'ENFILE', 'ENOMEM', 'EAGAIN', 'EINTR'].includes(String(code));
}

/** A write or a sync failed. Whether the batch is on the disk is unknown. */
export function storageFailed(error: unknown, outcome: Outcome = 'unknown'): HoldfastError {
  if (HoldfastError.is(error)) return error;
  const message = errorMessage(error);
  return new HoldfastError(
    'storage-failed',
    `a write to the disk failed (${message}). No acknowledged change is lost. Check the disk; if calls still ` +
      'fail after that, open the store again',
    { outcome, cause: error },
  );
}

/** Turns a file system error during the opening of a store into one with advice. Returns others as they are. */
export function openingFailed(path: string, error: unknown): unknown {
  const { code } = (error ?? {}) as { code?: unknown };
  if (HoldfastError.is(error) || typeof code !== 'string' || code.startsWith('ERR_')) return error;
  const text = `the store at ${path} cannot be opened: ${diskAdvice(error)}`;
  return new HoldfastError('storage-failed', text, { cause: error });
}
