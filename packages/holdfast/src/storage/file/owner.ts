/**
 * Tracks which process owns a store's directory. Each owner has a term, a number higher than every
 * earlier owner's. The `owner-<term>` symlink with the highest term records the current owner's
 * socket, process ID, and host. We use a symlink because creating one is atomic, fails if it
 * already exists, and doesn't need disk space.
 *
 * To take over, a process renames the previous owner's link and then reads the journal. Owners
 * check their link after every sync, and only acknowledge the batch if the link is still there. The
 * successor therefore sees every acknowledged batch without having to wait for a paused owner, as
 * it would with the lock in `base/node/process-lock.ts`.
 */

import { randomInt } from 'node:crypto';
import {
  readFileSync,
  readlinkSync,
  renameSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { hostname } from 'node:os';
import { dirname, join } from 'node:path';
import type { Clock } from '../../base/clock.ts';
import { syncDirectorySync, unlessMissing } from '../../base/node/directories.ts';
import { probeSocket, removeSocket } from '../../base/node/local-socket.ts';
import { fencedOut, isOutOfResources, ownedElsewhere } from './errors.ts';
import { checkpointsIn, formerOwnersIn, heldFile, ownerTermsIn, segmentsIn } from './files.ts';
import { recordedTerm } from './progress-file.ts';

/** ext4 stores link targets of up to 59 bytes in the inode, so they don't need a disk block. */
const LINK_BYTES_MAX = 59;
/** How long an owner serves reads without rechecking its link. */
const OWNERSHIP_CACHE_MS = 1;
/** How long a new owner waits before serving requests. It must exceed `OWNERSHIP_CACHE_MS`. */
export const TAKEOVER_WAIT_MS = 5;
/**
 * If this much time has passed since its last check, an owner also looks for a successor's link.
 */
const PAUSE_MS = 20;
const NO_SOCKET = 'unknown.sock';

export interface Owner {
  readonly term: number;
  readonly pid: number;
  readonly host: string;
  /** The name of its socket in the directory. */
  readonly socket: string;
}

export function ownerText({ pid, host }: Owner): string {
  return `process ${pid} on host ${host}`;
}

/** Returns the latest owner, which may have exited, or `undefined` if there has never been one. */
export function ownerOf(directory: string): Owner | undefined {
  const term = ownerTermsIn(directory).at(-1);
  if (term === undefined) return undefined;
  const text = readRecord(recordPath(directory, term));
  if (text === undefined) throw ownedElsewhere();
  const [socket = '', pid = '', host = ''] = text.split(' ');
  return { term, socket, pid: Number(pid), host };
}

/**
 * Removes the links for previous owners that have exited, and returns true if none remain from
 * `sinceTerm` or later. If an owner's socket is missing, we can't tell whether it exited, so its
 * link stays until all files from its term and earlier are gone.
 */
export async function forgetEndedOwners(directory: string, sinceTerm = 0): Promise<boolean> {
  for (const [term, random] of formerOwnersIn(directory)) {
    const link = formerPath(directory, term, random);
    // On Windows, the record is a regular file, so it's empty until its process writes to it.
    const socket = readRecord(link)?.split(' ')[0] || NO_SOCKET;
    const liveness = await probeSocket(directory, socket);
    if (liveness === 'alive') continue;
    if (liveness === 'missing') {
      const files = [...segmentsIn(directory), ...checkpointsIn(directory)];
      if (files.some((file) => file.term <= term)) continue;
      rmSync(join(directory, heldFile(term)), { force: true });
    }
    rmSync(link, { force: true });
    removeSocket(directory, socket);
  }
  return formerOwnersIn(directory).every(([term]) => term < sinceTerm);
}

/** The subset of `Ownership` that the journal and checkpoints need. */
export type OwnerCheck = Pick<Ownership, 'term' | 'ensureOwned'>;

export class Ownership {
  readonly term: number;
  readonly #path: string;
  readonly #record: string;
  readonly #clock: Clock;
  #trustedUntilMs = Number.NEGATIVE_INFINITY;

  private constructor(path: string, term: number, record: string, clock: Clock) {
    this.#path = path;
    this.term = term;
    this.#record = record;
    this.#clock = clock;
  }

  /** Takes over with a term from `nextTerm`. Throws `store-in-use` if another process wins. */
  static take(
    directory: string,
    term: number,
    { socket, clock }: { readonly socket: string; readonly clock: Clock },
  ): Ownership {
    const record = `${socket} ${process.pid} ${hostname()}`.slice(0, LINK_BYTES_MAX);
    const ownership = new Ownership(recordPath(directory, term), term, record, clock);
    writeRecord(ownership.#path, record);
    const others = ownerTermsIn(directory).filter((one) => one !== term);
    if (Math.max(...others, newestTermOfData(directory)) >= term) {
      // We were paused before creating the link, and others have owned the directory since then.
      rmSync(ownership.#path, { force: true });
      throw ownedElsewhere();
    }
    // Rename the earlier owners' links, oldest first. That order matters because a delayed process
    // can miss a successor's link in a directory listing. Its own link is already gone by then, so
    // its `ensureOwned` still fails.
    for (const older of others)
      unlessMissing(() => renameSync(recordPath(directory, older), formerPath(directory, older)));
    // With no earlier link, we don't know the previous owner's socket, so assume it may be running.
    if (others.length === 0 && term > 1) writeRecord(formerPath(directory, term - 1), NO_SOCKET);
    syncDirectorySync(directory);
    return ownership;
  }

  /** Throws if another process has taken over. */
  ensureOwned(): void {
    const startMs = this.#clock.now();
    if (readRecord(this.#path) !== this.#record) throw fencedOut();
    // During a long pause, our link may have been removed and then restored from a copy.
    if (startMs > this.#trustedUntilMs + PAUSE_MS && this.#hasSuccessor()) throw fencedOut();
    this.#trustedUntilMs = startMs + OWNERSHIP_CACHE_MS;
  }

  #hasSuccessor(): boolean {
    try {
      return ownerTermsIn(dirname(this.#path)).some((term) => term > this.term);
    } catch (error) {
      if (isOutOfResources(error)) return false;
      throw error;
    }
  }

  /** Like `ensureOwned`, but caches the result for `OWNERSHIP_CACHE_MS`. Use it only for reads. */
  ensureReadable(): void {
    if (this.#clock.now() >= this.#trustedUntilMs) this.ensureOwned();
  }
}

export function isOwned(ownership: OwnerCheck): boolean {
  try {
    ownership.ensureOwned();
    return true;
  } catch {
    return false;
  }
}

function recordPath(directory: string, term: number): string {
  return join(directory, `owner-${term}`);
}

/** The random suffix stops a delayed process's link from overwriting another with the same term. */
function formerPath(directory: string, term: number, random = randomInt(2 ** 47)): string {
  return join(directory, `former-${term}-${random}`);
}

function writeRecord(path: string, record: string): void {
  try {
    if (process.platform === 'win32') writeFileSync(path, record, { flag: 'wx' });
    else symlinkSync(record, path);
  } catch (error) {
    throw (error as NodeJS.ErrnoException).code === 'EEXIST' ? ownedElsewhere() : error;
  }
}

function readRecord(path: string): string | undefined {
  const isFile = process.platform === 'win32';
  return unlessMissing(() => (isFile ? readFileSync(path, 'utf8') : readlinkSync(path)));
}

/**
 * Returns the term to use for a takeover. Call this before `ownerOf`, so that any owner that
 * appears in between has at least this term and makes the takeover fail.
 */
export function nextTerm(directory: string): number {
  return Math.max(...ownerTermsIn(directory), newestTermOfData(directory)) + 1;
}

/**
 * Returns the newest term that appears in the store's data. The links alone aren't enough, because
 * backup tools may skip them, and before a restore, the progress file may be all that's left.
 */
function newestTermOfData(directory: string): number {
  const segment = segmentsIn(directory).at(-1)?.term ?? 0;
  const checkpoint = checkpointsIn(directory).at(-1)?.term ?? 0;
  return Math.max(segment, checkpoint, recordedTerm(directory));
}
