/** Checks that a directory is suitable for a store, and creates it if needed. */
import { existsSync, readdirSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { isOwnerInGroup, makeDirectory } from '../../base/node/directories.ts';
import { sharedFileSystem } from '../../base/node/file-system.ts';
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import { checkpointsIn, HARMLESS, segmentsIn } from './files.ts';
import { PROGRESS_FILE, readProgressFile } from './progress-file.ts';

export interface DirectoryOptions {
  /** Create the store if it doesn't exist. @default true */
  readonly create?: boolean | undefined;
  /** Accept FUSE and unknown file systems, which may be shared with other machines. @default false */
  readonly allowFuse?: boolean | undefined;
  /** Tolerate a damaged store, because a backup is about to replace it. @default false */
  readonly isReplaced?: boolean | undefined;
}

/** Creates the directory if needed. Throws if it isn't suitable for a store. */
export function prepareDirectory(
  path: string,
  { create = true, allowFuse = false, isReplaced = false }: DirectoryOptions,
): void {
  if (path.includes('\0')) {
    throw invalidArgument("The store's path can't contain a NUL byte.");
  }
  if (!existsSync(path)) {
    if (!create) throw notFound(path);
    makeDirectory(path, 0o700);
  }
  if (!statSync(path).isDirectory()) {
    throw new HoldfastError(
      'invalid-argument',
      `${path} is a file, but a store must be a directory.`,
    );
  }
  checkFileSystem(path, allowFuse);
  if (hasStore(path)) return;
  try {
    if (!isReplaced) ensureNothingIsLost(path);
    ensureEmpty(path);
  } catch (error) {
    // Another process may have just created the store.
    if (hasStore(path)) return;
    throw error;
  }
  if (!create) throw notFound(path);
}

/**
 * Stops root from taking over another user's store, since that user couldn't open the new files.
 */
export function ensureNotRoot(path: string): void {
  if (process.geteuid?.() !== 0) return;
  const file = statSync(join(path, PROGRESS_FILE), { throwIfNoEntry: false });
  if (!file?.uid || isOwnerInGroup(file, statSync(path))) return;
  const { uid } = file;
  const text = `The store at ${path} belongs to user ${uid}, who wouldn't be able to read files created by root. Run this with "sudo -u '#${uid}'".`;
  throw new HoldfastError('storage-failed', text);
}

function ensureNothingIsLost(path: string): void {
  if (!readProgressFile(path)) return;
  throw new HoldfastError(
    'corrupt',
    `The store at ${path} has lost its data, and only its "epoch" file is left. Restore a backup, or ` +
      'delete that file to create a new store. Guards that know the old store will reject grants from ' +
      'a new one until you run "holdfast store adopt".',
  );
}

export function hasStore(path: string): boolean {
  return segmentsIn(path).length > 0 || checkpointsIn(path).length > 0;
}

/** Throws if the file system might be shared between machines. */
export function checkFileSystem(path: string, allowFuse: boolean, type?: number): void {
  const { shared, doubtful } = sharedFileSystem(path, type);
  const name = shared ?? (allowFuse ? undefined : doubtful);
  if (!name) return;
  throw new HoldfastError(
    'unsupported',
    `${path} is on ${name}, so a process on another machine could use the store undetected. ` +
      'Put the store on a local disk, and use PostgreSQL, Redis, or etcd if other machines need the locks.' +
      (shared ? '' : ' If you know that this file system is local, set allowFuse.'),
  );
}

function ensureEmpty(path: string): void {
  const names = readdirSync(path).filter((name) => !HARMLESS.test(name));
  if (names.length === 0) return;
  const some = names.slice(0, 3).join(', ');
  throw new HoldfastError(
    'invalid-argument',
    `${path} is not a Holdfast store, and it contains other files (${some}). Use an empty directory.`,
  );
}

function notFound(path: string): HoldfastError {
  return new HoldfastError(
    'not-found',
    `There is no store at ${path}. Check the path, or restart this process if the store was deleted while it was running.`,
  );
}
