/**
 * Tracks operations in other processes that share the same directory of high-water marks.
 *
 * Each running operation has a file whose name includes its fencing token. An operation creates its
 * file before it reads the mark, and a newer operation advances the mark before it looks for files.
 * Either the newer one finds the file, or the older one sees the new mark and is rejected.
 *
 * A process with running operations listens on a local socket. A newer operation in another process
 * connects to it, and the connection is closed when the older operation finishes. Only the file's
 * removal proves that it finished, because a process that's out of file descriptors also closes
 * connections.
 */

import { hash as digest } from 'node:crypto';
import { existsSync, linkSync, readdirSync, rmSync, unlinkSync, writeFileSync } from 'node:fs';
import { connect, type Socket } from 'node:net';
import { basename, join } from 'node:path';
import { createInterface } from 'node:readline';
import { toHex } from '../../base/bytes.ts';
import { makeDirectory, unlessMissing } from '../../base/node/directories.ts';
import {
  type LocalSocket,
  listenIn,
  livenessAfter,
  removeDeadSocket,
  socketAddress,
} from '../../base/node/local-socket.ts';
import { backgroundClock, systemRandom } from '../../base/node/system.ts';
import type { Token } from '../../model/token.ts';
import type { VerifiedGrant } from '../grants/verified-grant.ts';
import type { MarkStore } from '../marks/mark-store.ts';
import {
  type Holding,
  lockKey,
  mustWaitFor,
  type Operation,
  operationsAt,
  type Place,
  type Unfinished,
} from './operations.ts';

/** The subdirectory of the marks directory that holds operation files and sockets. */
const FOLDER = 'operations';
const ASK_AGAIN_MS = 50;
/** How long a socket stays open without any operations. */
const IDLE_MS = 1_000;

/** The name prefix of this process's sockets. */
const OWN_PREFIX = `${process.pid}-${toHex(systemRandom.bytes(8))}`;
let count = 0;

/** The name of the open socket in each directory. */
const sockets = new Map<Place, Promise<string>>();

/** This process's published operations, by file name. */
const operationsByFile = new Map<string, Operation>();

/** Starts an operation, so that newer operations in any process wait for it. */
export async function publishOperation(
  operation: Operation,
  grant: VerifiedGrant,
  sinceMs: number,
  { directory }: MarkStore,
): Promise<void> {
  if (directory === undefined) return operation.begin(grant, sinceMs);
  const folder = join(directory, FOLDER);
  const socket = await listening(folder, operation.place);
  operation.begin(grant, sinceMs);
  const name = fileName(grant, socket);
  const file = join(folder, name);
  createFile(file, join(folder, socket));
  operationsByFile.set(name, operation);
  operation.onEnd = () => {
    operationsByFile.delete(name);
    removeFile(file);
  };
}

/**
 * Creates an operation's file. Only its name matters, so it's a hard link to the socket's file,
 * which is much cheaper than a new file.
 */
function createFile(file: string, socketFile: string): void {
  try {
    linkSync(socketFile, file);
  } catch {
    // Some file systems don't support hard links, and the rest limit how many a file can have.
    writeFileSync(file, '');
  }
}

/** If the disk isn't writable, the file stays until another process asks about the operation. */
function removeFile(file: string): void {
  try {
    unlinkSync(file);
  } catch {
    // It's safe to ignore this, because we retry whenever a process asks about the operation.
  }
}

/** Returns the name of this process's socket. */
async function listening(folder: string, place: Place): Promise<string> {
  const known = sockets.get(place);
  // The directory may have been deleted and created again.
  if (known && existsSync(join(folder, await known))) return known;
  const opening = listen(folder, place);
  sockets.set(place, opening);
  opening.catch(() => sockets.delete(place));
  return await opening;
}

async function listen(folder: string, place: Place): Promise<string> {
  makeDirectory(folder, 0o700);
  const name = `${OWN_PREFIX}-${count++}`;
  const socket = await listenIn(folder, name);
  socket.serve((asking) => respond(folder, asking));
  const file = join(folder, name);
  // Create a placeholder if needed. Sockets aren't files on Windows, and on macOS they're stored
  // elsewhere if the path is too long.
  if (!existsSync(file)) writeFileSync(file, '');
  closeWhenIdle(place, socket);
  removeDead(folder).catch(() => {});
  return name;
}

function closeWhenIdle(place: Place, socket: LocalSocket): void {
  backgroundClock.wakeAt(backgroundClock.now() + IDLE_MS, () => {
    if (operationsAt(place).length > 0) return closeWhenIdle(place, socket);
    sockets.delete(place);
    void socket.close();
  });
}

/** Removes the sockets and operation files that killed processes have left behind. */
async function removeDead(folder: string): Promise<void> {
  const names = readdirSync(folder);
  for (const socket of names) {
    // A name with `~` belongs to a socket that is not ready yet.
    if (isOperation(socket) || socket.startsWith(OWN_PREFIX) || socket.endsWith('~')) continue;
    await removeDeadSocket(join(folder, socket));
    if (existsSync(join(folder, socket))) continue;
    for (const name of names) {
      if (isOperation(name) && parseName(name).socket === socket)
        rmSync(join(folder, name), { force: true });
    }
  }
}

/**
 * Everything that other processes need is in the name, because a file's name appears atomically and
 * its content doesn't.
 */
function fileName(grant: VerifiedGrant, socket: string): string {
  return [hash(lockKey(grant)), grant.token, socket, count++, grant.isReader ? 'r' : 'w'].join('_');
}

function isOperation(name: string): boolean {
  return name.includes('_');
}

/** The returned `lock` is a hash of the lock's name. */
function parseName(name: string): Holding & { readonly lock: string; readonly socket: string } {
  const [lock, token, socket, , mode] = name.split('_') as [string, ...string[]];
  return { lock, token: Number(token), socket: socket!, isReader: mode === 'r' };
}

function hash(text: string): string {
  return digest('sha256', text).slice(0, 32);
}

/**
 * Serves a waiting process. It sends an operation's file name, and gets back a description. To
 * abort the operation, it sends the name again, followed by its newer token.
 */
function respond(folder: string, asking: Socket): void {
  const lines = createInterface({ input: asking.unref() });
  // `readline` re-emits errors from the socket, which has its own error listener.
  lines.on('error', () => {});
  lines.on('line', (line) => {
    const [name, token] = line.split(' ');
    const operation = operationsByFile.get(name!);
    if (!operation) {
      removeFile(join(folder, basename(name!)));
      return asking.destroy();
    }
    if (token) return operation.abort(Number(token));
    asking.write(operation.description);
    void operation.ended.promise.then(() => asking.destroy());
  });
}

/**
 * Returns other processes' operations that have an older grant for the same lock. The caller must
 * close them.
 */
export function olderRemoteOperations(directory: string, grant: VerifiedGrant): RemoteOperation[] {
  const folder = join(directory, FOLDER);
  const names = (unlessMissing(() => readdirSync(folder)) ?? []).filter(
    (name) => !name.includes(OWN_PREFIX),
  );
  if (names.length === 0) return [];
  const lock = hash(lockKey(grant));
  return names
    .filter((name) => name.startsWith(lock) && mustWaitFor(parseName(name), grant))
    .map((name) => new RemoteOperation(folder, name));
}

export class RemoteOperation implements Unfinished {
  readonly ended: PromiseWithResolvers<void> = Promise.withResolvers();
  readonly #folder: string;
  readonly #name: string;
  #description = '';
  /** All lines sent so far. They are sent again on the next connection. */
  #sent: string;
  #socket: Socket | undefined;
  #isClosed = false;

  constructor(folder: string, name: string) {
    this.#folder = folder;
    this.#name = name;
    this.#sent = `${name}\n`;
    this.#wait();
  }

  get description(): string {
    const [pid] = parseName(this.#name).socket.split('-');
    return (
      this.#description ||
      `Process ${pid}, which shares this guard's high-water marks, isn't responding`
    );
  }

  abort(token: Token): void {
    const line = `${this.#name} ${token}\n`;
    this.#sent += line;
    this.#socket?.write(line);
  }

  close(): void {
    this.#isClosed = true;
    this.#socket?.destroy();
  }

  /** Reconnects if the connection closes before the operation finishes. */
  #wait(): void {
    if (this.#isClosed) return;
    const address = this.#address();
    if (!address) {
      this.#waitLater();
      return;
    }
    const file = join(this.#folder, this.#name);
    const socket = connect(address.path);
    this.#socket = socket;
    this.#description = '';
    socket.setEncoding('utf8').on('data', (text: string) => {
      this.#description += text;
    });
    socket.on('error', (error) => {
      // If the process has exited, so have its operations.
      if (livenessAfter(error) !== 'alive') removeFile(file);
    });
    socket.once('close', () => {
      address.release();
      if (!existsSync(file)) this.ended.resolve();
      else this.#waitLater();
    });
    socket.write(this.#sent);
  }

  #waitLater(): void {
    backgroundClock.wakeAt(backgroundClock.now() + ASK_AGAIN_MS, () => this.#wait());
  }

  /**
   * Returns `undefined` if the path is long enough to need a file descriptor and none is available.
   */
  #address(): ReturnType<typeof socketAddress> | undefined {
    try {
      return socketAddress(this.#folder, parseName(this.#name).socket);
    } catch {
      return undefined;
    }
  }
}
