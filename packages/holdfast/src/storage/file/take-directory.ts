/**
 * Takes a directory over for this process. Its socket shows other processes that it lives; the links that name the
 * owner are in `owner.ts`.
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
import { readFormatName } from './checkpoint/format.ts';
import { type DirectoryOptions, ensureNotRoot, prepareDirectory } from './directory.ts';
import { checkFormat, openingFailed, ownedElsewhere } from './errors.ts';
import type { Format } from './format.ts';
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
 * Whether all former owners from `sinceTerm` on have provably ended, so that their files can be reused. A
 * stopped owner may resume and write to any file that it has open, including files of earlier owners. The
 * call also removes the links and sockets of owners that have ended.
 */
export type AreFormerOwnersGone = (sinceTerm?: number) => Promise<boolean>;

/** A directory that this process owns. */
export interface OwnedDirectory {
  /** The path as the user gave it. It may later lead to another store, whose files have the same names. */
  readonly path: string;
  /** The path for all changes of files; see `pinDirectory`. */
  readonly directory: string;
  readonly ownership: Ownership;
  /** While it is open, other processes see that the owner lives. */
  readonly socket: LocalSocket;
  readonly areFormerOwnersGone: AreFormerOwnersGone;
  /** Call it once, when all work on the files has ended. */
  close(): Promise<void>;
}

export interface OwnershipOptions extends DirectoryOptions {
  readonly format: Format;
  /** A `shared` owner serves guests, and is replaced when it is unresponsive. */
  readonly role?: 'exclusive' | 'shared' | undefined;
  /** The socket of a shared owner that does not answer. The store is taken over from it. */
  readonly unresponsiveSocket?: string | undefined;
}

const SOCKET = /^(shared|exclusive)-[0-9a-f]+\.sock~?$/;

/** Errors: `store-in-use` when another process owns the directory, and those of a bad directory. */
export async function takeDirectory(
  directory: string,
  options: OwnershipOptions,
): Promise<OwnedDirectory> {
  try {
    prepareDirectory(directory, options);
    checkFormat(directory, readFormatName(directory), options.format.name);
    const term = nextTerm(directory);
    const former = ownerOf(directory);
    if (former) await ensureReplaceable(directory, former, options.unresponsiveSocket);
    ensureNotRoot(directory);
    settleDirectoryId(directory);
    return await takeOver(directory, term, options.role ?? 'exclusive');
  } catch (error) {
    throw openingFailed(directory, error);
  }
}

export function storeInUse(directory: string, owner: Owner): HoldfastError {
  const name = ownerText(owner);
  return new HoldfastError(
    'store-in-use',
    `the store at ${directory} is in use by ${name}: stop that process first`,
    { owner: name },
  );
}

/** Throws `store-in-use`, unless the socket of the owner refuses connections, does not answer, or was deleted. */
async function ensureReplaceable(
  directory: string,
  owner: Owner,
  unresponsiveSocket: string | undefined,
): Promise<void> {
  if ((await probeSocket(directory, owner.socket)) !== 'alive') return;
  if (owner.socket === unresponsiveSocket && !owner.socket.startsWith('exclusive-')) return;
  try {
    // Without permission, or on a read-only disk, a socket gives no answer, whether or not its process lives.
    accessSync(join(directory, owner.socket), constants.W_OK);
  } catch (cause) {
    if ((cause as NodeJS.ErrnoException).code !== 'ENOENT') {
      const text = `cannot ask whether ${ownerText(owner)} still uses ${directory}: ${diskAdvice(cause)}`;
      throw new HoldfastError('storage-failed', text, { cause });
    }
    // The owner has just ended, or the system keeps sockets elsewhere; see `socketAddress`.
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
    // Until this wait ends, the former owner may still answer reads from memory.
    await sleep(systemClock, TAKEOVER_WAIT_MS);
    const areFormerOwnersGone: AreFormerOwnersGone = (since) => forgetEndedOwners(directory, since);
    // Other sockets are those of processes that ended while they tried to take over.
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
 * Closes the socket of an owner that ends, and leaves an empty file in its place. The file refuses connections
 * like the socket of a killed process. Unlike a socket, it can be copied with the directory.
 */
async function closeOwnerSocket(directory: string, socket: LocalSocket): Promise<void> {
  await socket.close();
  try {
    const fd = openSync(join(directory, socket.name), 'w');
    setPermissions(fd, directory);
    closeSync(fd);
  } catch {
    // Without the file, the next owner does not reuse the data files of this one, and needs more disk space.
  }
}
