/**
 * File system helpers for resolving, creating, and syncing directories, and setting permissions.
 */
import {
  chmodSync,
  chownSync,
  closeSync,
  existsSync,
  fchmodSync,
  fchownSync,
  fsyncSync,
  mkdirSync,
  openSync,
  readSync,
  type Stats,
  statSync,
} from 'node:fs';
import { open } from 'node:fs/promises';
import { dirname, resolve } from 'node:path';
import { fileURLToPath } from 'node:url';

/**
 * Converts a path, `file:./path`, or `file://` URL to a path. Only `file://` is percent-decoded.
 */
export function toPath(place: string | URL): string {
  if (typeof place === 'string' && !/^file:\/\//i.test(place)) return place.replace(/^file:/i, '');
  const url = new URL(place);
  // `fileURLToPath` would drop the query or fragment and return the wrong path.
  if (url.search || url.hash) throw new TypeError('in a file:// URL, encode ? as %3F and # as %23');
  return fileURLToPath(url);
}

export interface PinnedDirectory {
  /** Don't use this after `release`, because it may then point to a different directory. */
  readonly path: string;
  release(): void;
}

/**
 * Returns a path that keeps pointing to this directory even if it's moved, deleted, or replaced.
 * This relies on Linux's `/proc`, so on other systems it returns `path` unchanged.
 */
export function pinDirectory(path: string): PinnedDirectory {
  if (process.platform !== 'linux' || !existsSync('/proc/self/fd'))
    return { path, release: () => {} };
  const fd = openSync(path, 'r');
  return { path: `/proc/self/fd/${fd}`, release: () => closeSync(fd) };
}

/** Runs a file operation, and returns `undefined` if the file doesn't exist. */
export function unlessMissing<T>(operation: () => T): T | undefined {
  try {
    return operation();
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') return undefined;
    throw error;
  }
}

/** Opens a file for the duration of `use`, which must be synchronous. */
export function withFile<T>(path: string, flags: string, use: (fd: number) => T): T {
  const fd = openSync(path, flags);
  try {
    return use(fd);
  } finally {
    closeSync(fd);
  }
}

/** Fills `bytes` from the file's current position. Returns false if it hits end of file first. */
export function readFully(fd: number, bytes: Uint8Array): boolean {
  for (let done = 0, read = 0; done < bytes.length; done += read) {
    read = readSync(fd, bytes, done, bytes.length - done, null);
    if (read === 0) return false;
  }
  return true;
}

/**
 * Makes a directory's entries durable. This is a no-op on Windows, where a power failure may undo
 * recent changes.
 */
export function syncDirectorySync(path: string): void {
  if (process.platform === 'win32') return;
  withFile(path, 'r', fsyncSync);
}

/** Like `syncDirectorySync`, but doesn't block the event loop. */
export async function syncDirectory(path: string): Promise<void> {
  if (process.platform === 'win32') return;
  const directory = await open(path, 'r');
  try {
    await directory.sync();
  } finally {
    await directory.close();
  }
}

/**
 * Durably creates a directory and any missing parents.
 *
 * We avoid Node's recursive `mkdir` because of two bugs. It hangs under `/proc`, where `mkdir`
 * fails with `ENOENT` even though the parent exists. It also misreports a read-only file system as
 * `ENOENT`.
 */
export function makeDirectory(path: string, mode = 0o777): void {
  try {
    makeOne(path, mode);
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException;
    const parent = dirname(path);
    if (code !== 'ENOENT' || parent === path) throw error;
    // Another process may have created the parent by now.
    if (!existsSync(parent)) makeDirectory(parent, mode);
    makeOne(path, mode);
  }
}

function makeOne(path: string, mode: number): void {
  try {
    mkdirSync(path, { mode });
    syncDirectorySync(dirname(resolve(path)));
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException;
    if (code !== 'EEXIST' || !statSync(path).isDirectory()) throw error;
  }
}

/**
 * Sets a new file's permissions, regardless of this process's umask and primary group. If the
 * directory is group-writable, the file is shared with that group. Otherwise, it's private. `file`
 * is a file descriptor or a socket path.
 */
export function setPermissions(file: number | string, directory: string): void {
  if (process.platform === 'win32') return;
  const { mode, gid } = statSync(directory);
  const isShared = (mode & 0o020) !== 0;
  if (isShared) setGroup(file, gid);
  const permissions = isShared ? 0o660 : 0o600;
  if (typeof file === 'number') fchmodSync(file, permissions);
  else chmodSync(file, permissions);
}

function setGroup(file: number | string, gid: number): void {
  try {
    if (typeof file === 'number') fchownSync(file, -1, gid);
    else chownSync(file, -1, gid);
  } catch (error) {
    // This user isn't in the group (EPERM), or its user namespace doesn't map the group (EINVAL).
    const { code } = error as NodeJS.ErrnoException;
    if (code !== 'EPERM' && code !== 'EINVAL') throw error;
  }
}

/**
 * Returns true if a file's owner is definitely in the group that shares the directory, and can
 * therefore open other members' files. See `setPermissions`.
 */
export function isOwnerInGroup(file: Stats, directory: Stats): boolean {
  if ((directory.mode & 0o020) === 0 || file.gid !== directory.gid) return false;
  // With the setgid bit, every user's files inherit the group. In that case, we only know that the
  // owner is a member if it needed the group's write permission to create the file.
  const inheritsGroup = (directory.mode & 0o2000) !== 0;
  return !inheritsGroup || (file.uid !== directory.uid && (directory.mode & 0o002) === 0);
}
