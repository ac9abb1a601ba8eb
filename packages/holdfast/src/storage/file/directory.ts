/** Checks whether a directory can hold a store, and creates it if it is missing. */
import { existsSync, readdirSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { isOwnerInGroup, makeDirectory } from '../../base/node/directories.ts';
import { sharedFileSystem } from '../../base/node/file-system.ts';
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import { checkpointsIn, HARMLESS, segmentsIn } from './files.ts';
import { PROGRESS_FILE, readProgressFile } from './progress-file.ts';

export interface DirectoryOptions {
  /** Create a store if there is none. @default true */
  readonly create?: boolean | undefined;
  /** Accept FUSE and unknown file systems, which may be shared with other machines. @default false */
  readonly allowFuse?: boolean | undefined;
  /** The store will be replaced by a backup, so it may be damaged. @default false */
  readonly isReplaced?: boolean | undefined;
}

/** Creates the directory if it is missing. Throws if it cannot hold a store. */
export function prepareDirectory(
  path: string,
  { create = true, allowFuse = false, isReplaced = false }: DirectoryOptions,
): void {
  if (path.includes('\0')) {
    throw invalidArgument('the path of a store has a zero byte in it');
  }
  if (!existsSync(path)) {
    if (!create) throw notFound(path);
    makeDirectory(path, 0o700);
  }
  if (!statSync(path).isDirectory()) {
    throw new HoldfastError('invalid-argument', `${path} is a file; a store is a directory`);
  }
  checkFileSystem(path, allowFuse);
  if (hasStore(path)) return;
  try {
    if (!isReplaced) ensureNothingIsLost(path);
    ensureEmpty(path);
  } catch (error) {
    // Another process may have created the store meanwhile.
    if (hasStore(path)) return;
    throw error;
  }
  if (!create) throw notFound(path);
}

/** Refuses to let root take over the store of another user, who could not open the new files afterwards. */
export function ensureNotRoot(path: string): void {
  if (process.geteuid?.() !== 0) return;
  const file = statSync(join(path, PROGRESS_FILE), { throwIfNoEntry: false });
  if (!file?.uid || isOwnerInGroup(file, statSync(path))) return;
  const { uid } = file;
  const text = `the store at ${path} belongs to user ${uid}, who could not read files of root: run this with "sudo -u '#${uid}'"`;
  throw new HoldfastError('storage-failed', text);
}

function ensureNothingIsLost(path: string): void {
  if (!readProgressFile(path)) return;
  throw new HoldfastError(
    'corrupt',
    `the data of the store at ${path} is gone, and only its file "epoch" is left: restore a backup. Or ` +
      'delete that file to create a new store. Guards refuse its grants until they accept it in place of ' +
      'the old one ("holdfast store adopt")',
  );
}

export function hasStore(path: string): boolean {
  return segmentsIn(path).length > 0 || checkpointsIn(path).length > 0;
}

/** Throws if several machines may use the file system at the same time. */
export function checkFileSystem(path: string, allowFuse: boolean, type?: number): void {
  const { shared, doubtful } = sharedFileSystem(path, type);
  const name = shared ?? (allowFuse ? undefined : doubtful);
  if (!name) return;
  throw new HoldfastError(
    'unsupported',
    `${path} is on ${name}, where a process of another machine may use it without this one knowing: ` +
      'put the store on a local disk, and let other machines use it through "holdfast server run"' +
      (shared ? '' : '; if this file system is local, allow it with allowFuse'),
  );
}

function ensureEmpty(path: string): void {
  const names = readdirSync(path).filter((name) => !HARMLESS.test(name));
  if (names.length === 0) return;
  const some = names.slice(0, 3).join(', ');
  throw new HoldfastError(
    'invalid-argument',
    `${path} is not a Holdfast store: it holds other files (${some}); use an empty directory`,
  );
}

function notFound(path: string): HoldfastError {
  return new HoldfastError('not-found', `there is no store at ${path}; check the path`);
}
