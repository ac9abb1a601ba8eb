/**
 * The operations of the other processes that share a directory of marks.
 *
 * Each operation has a file while it runs, whose name says how old its grant is. It is created before the operation reads the
 * mark, and a newer operation raises the mark before it looks for files. So the newer one finds the file, or the older one
 * finds the mark and is refused.
 *
 * A process with operations listens on a local socket. A newer operation of another process connects to it, and the
 * connection is closed when the older one has ended. Only the removal of the file proves that end, because a process
 * without free file descriptors also closes connections.
 */

import { createHash } from 'node:crypto';
import { existsSync, readdirSync, rmSync, unlinkSync, writeFileSync } from 'node:fs';
import { connect, type Socket } from 'node:net';
import { basename, join } from 'node:path';
import { createInterface } from 'node:readline';
import { toHex } from '../../base/bytes.ts';
import { type Deferred, deferred } from '../../base/deferred.ts';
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

/** A folder in the directory of the marks. It contains the files of the operations, and the sockets. */
const FOLDER = 'operations';
const ASK_AGAIN_MS = 50;
/** How long a socket without operations remains. */
const IDLE_MS = 1_000;

/** The name prefix of this process's sockets. */
const OWN_PREFIX = `${process.pid}-${toHex(systemRandom.bytes(8))}`;
let count = 0;

/** The name of the open socket in each directory. */
const sockets = new Map<Place, Promise<string>>();

/** The operations of this process that have files, by file name. */
const operationsByFile = new Map<string, Operation>();

/** Begins an operation. From then on, newer operations of all processes wait for it. */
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
  writeFileSync(file, '');
  operationsByFile.set(name, operation);
  operation.onEnd = () => {
    operationsByFile.delete(name);
    removeFile(file);
  };
}

/** If the disk cannot be written, the file remains until another process asks for the operation. */
function removeFile(file: string): void {
  try {
    unlinkSync(file);
  } catch {
    // The next process that asks for the operation removes the file.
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
  // Windows has no files for sockets, and macOS has them elsewhere if their path is too long.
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

/** The name holds all that other processes need to know, because a name appears atomically and content does not. */
function fileName(grant: VerifiedGrant, socket: string): string {
  return [hash(lockKey(grant)), grant.token, socket, count++, grant.isReader ? 'r' : 'w'].join('_');
}

function isOperation(name: string): boolean {
  return name.includes('_');
}

/** The name of the lock is returned as its hash. */
function parseName(name: string): Holding & { readonly lock: string; readonly socket: string } {
  const [lock, token, socket, , mode] = name.split('_') as [string, ...string[]];
  return { lock, token: Number(token), socket: socket!, isReader: mode === 'r' };
}

function hash(text: string): string {
  return createHash('sha256').update(text).digest('hex').slice(0, 32);
}

/**
 * Another process sends the name of the operation that it waits for, and gets its description. To abort it, the process sends the
 * name again with the token of the newer operation.
 */
function respond(folder: string, asking: Socket): void {
  const lines = createInterface({ input: asking.unref() });
  // `readline` repeats the errors of the socket, which has its own error listener.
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

/** The operations of other processes under the same lock that are older than a grant. The caller must close them. */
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
  readonly ended: Deferred<void> = deferred();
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
    return this.#description || `process ${pid}, which shares the marks, does not answer`;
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

  /** Connects again when a connection is closed before the operation has ended. */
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
      // The process has ended, and its operations with it.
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

  /** Undefined if this process has no free file descriptor, which a long path needs. */
  #address(): ReturnType<typeof socketAddress> | undefined {
    try {
      return socketAddress(this.#folder, parseName(this.#name).socket);
    } catch {
      return undefined;
    }
  }
}
