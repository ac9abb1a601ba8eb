/**
 * Takes ownership of a directory, and opens a socket that shows other processes that we're alive.
 * See `owner.ts` for the links that identify the owner.
 */
import { randomBytes } from 'node:crypto';
import { accessSync, closeSync, constants, openSync, readdirSync } from 'node:fs';
import { join } from 'node:path';
import { sleep } from '../../base/clock.ts';
import { type PinnedDirectory, pinDirectory, setPermissions } from '../../base/node/directories.ts';
import { diskAdvice } from '../../base/node/disk-advice.ts';
import {
  type LocalSocket,
  listenIn,
  probeSocket,
  removeDeadSocket,
} from '../../base/node/local-socket.ts';
import { systemClock } from '../../base/node/system.ts';
import { HoldfastError } from '../../model/errors.ts';
import { type DirectoryOptions, ensureNotRoot, prepareDirectory } from './directory.ts';
import { openingFailed, ownedElsewhere } from './errors.ts';
import {
  forgetEndedOwners,
  nextTerm,
  type Owner,
  Ownership,
  ownerOf,
  ownerText,
  TAKEOVER_WAIT_MS,
} from './owner.ts';
import { settleDirectoryId } from './progress-file.ts';

/**
 * Returns whether all previous owners from `sinceTerm` onward are known to have exited, which makes
 * their files safe to reuse. A paused owner could resume and write to any file that it has open,
 * including earlier owners' files. As a side effect, this removes dead owners' links and sockets.
 */
export type AreFormerOwnersGone = (sinceTerm?: number) => Promise<boolean>;

/** A directory that this process owns. */
export interface OwnedDirectory {
  /**
   * The path as the user provided it. It may later point to another store with the same file names.
   */
  readonly path: string;
  /** The path to use whenever modifying files. See `pinDirectory`. */
  readonly directory: string;
  readonly ownership: Ownership;
  /** While this is open, other processes can see that the owner is alive. */
  readonly socket: LocalSocket;
  readonly areFormerOwnersGone: AreFormerOwnersGone;
  /** Call this once, after all file operations have finished. */
  close(): Promise<void>;
}

export interface OwnershipOptions extends DirectoryOptions {
  /**
   * A `shared` owner serves guests, and can be replaced if it becomes unresponsive. A restore is
   * `exclusive`, so it can't be replaced while it's alive.
   */
  readonly role: 'exclusive' | 'shared';
  /** The socket of an unresponsive shared owner to take over from. */
  readonly unresponsiveSocket?: string | undefined;
}

const SOCKET = /^(shared|exclusive)-[0-9a-f]+\.sock~?$/;

/**
 * Throws `store-in-use` if another process owns the directory, or another error if it's unusable.
 */
export async function takeDirectory(
  directory: string,
  options: OwnershipOptions,
): Promise<OwnedDirectory> {
  try {
    prepareDirectory(directory, options);
    const term = nextTerm(directory);
    const former = ownerOf(directory);
    if (former) await ensureReplaceable(directory, former, options.unresponsiveSocket);
    ensureNotRoot(directory);
    settleDirectoryId(directory);
    return await takeOver(directory, term, options.role);
  } catch (error) {
    throw openingFailed(directory, error);
  }
}

export function storeInUse(directory: string, owner: Owner): HoldfastError {
  const name = ownerText(owner);
  return new HoldfastError(
    'store-in-use',
    `The store at ${directory} is in use by ${name}. Stop that process first.`,
    { owner: name },
  );
}

/** Throws `store-in-use` unless the owner is dead or unresponsive, or its socket was deleted. */
async function ensureReplaceable(
  directory: string,
  owner: Owner,
  unresponsiveSocket: string | undefined,
): Promise<void> {
  if ((await probeSocket(directory, owner.socket)) !== 'alive') return;
  if (owner.socket === unresponsiveSocket && !owner.socket.startsWith('exclusive-')) return;
  try {
    // If we lack permission or the disk is read-only, the probe can't tell if the owner is alive.
    accessSync(join(directory, owner.socket), constants.W_OK);
  } catch (cause) {
    if ((cause as NodeJS.ErrnoException).code !== 'ENOENT') {
      const text = `Can't check whether ${ownerText(owner)} is still using ${directory}: ${diskAdvice(cause)}`;
      throw new HoldfastError('storage-failed', text, { cause });
    }
    // There's no socket file, but probe anyway, because some systems keep sockets elsewhere.
    if ((await probeSocket(directory, owner.socket)) !== 'alive') return;
  }
  throw storeInUse(directory, owner);
}

async function takeOver(directory: string, term: number, role: string): Promise<OwnedDirectory> {
  const name = `${role}-${randomBytes(8).toString('hex')}.sock`;
  const socket = await listenIn(directory, name, { isGroupShared: true });
  let pinned: PinnedDirectory | undefined;
  let ownership: Ownership | undefined;
  try {
    const sockets = readdirSync(directory).filter((one) => SOCKET.test(one) && one !== name);
    ownership = Ownership.take(directory, term, { socket: name, clock: systemClock });
    // Until this wait is over, the previous owner may still be serving reads from memory.
    await sleep(systemClock, TAKEOVER_WAIT_MS);
    const areFormerOwnersGone: AreFormerOwnersGone = (since) => forgetEndedOwners(directory, since);
    // Clean up sockets from processes that died while trying to take over.
    if (await areFormerOwnersGone())
      for (const one of sockets) await removeDeadSocket(join(directory, one));
    pinned = pinDirectory(directory);
    ownership.ensureOwned();
    const { path, release } = pinned;
    const close = (): Promise<void> => closeOwnerSocket(path, socket).finally(release);
    return { path: directory, directory: path, ownership, socket, areFormerOwnersGone, close };
  } catch (error) {
    pinned?.release();
    await (ownership ? closeOwnerSocket(directory, socket) : socket.close());
    throw HoldfastError.is(error, 'unavailable') ? ownedElsewhere() : error;
  }
}

/**
 * Closes a departing owner's socket and leaves an empty file with the same name. Connecting to the
 * file fails just as it would for a dead process's socket, but unlike a socket, the file can be
 * copied with the directory.
 */
async function closeOwnerSocket(directory: string, socket: LocalSocket): Promise<void> {
  await socket.close();
  try {
    const fd = openSync(join(directory, socket.name), 'w');
    setPermissions(fd, directory);
    closeSync(fd);
  } catch {
    // Ignore the error. At worst, the next owner can't reuse our files, which costs disk space.
  }
}
