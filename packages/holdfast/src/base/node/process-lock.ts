/**
 * Mutual exclusion between the processes of one machine that share a directory.
 *
 * Each claim to the lock is a socket with a name that is never used again. The symbolic link `lock` names the
 * newest holder. The lock is free when that socket refuses connections, because its process has ended or has
 * released the lock. A stopped process still accepts connections, so others wait for it. Neither clocks nor
 * process ids matter.
 *
 * A process takes the lock over from the former holder `h` in three steps:
 *   1. It creates the link `h.next` to its own listening socket. This fails if the link exists.
 *   2. It follows the links from `lock` on. If they do not lead to its socket, another process has taken over
 *      from `h` long ago, and the claim is void. Otherwise this process holds the lock.
 *   3. It renames `h.next` to `lock`.
 * Only a holder changes `lock`, and `lock` never names the same socket twice. So a process may be stopped
 * between any two steps, for any time, and two processes never hold the lock at once.
 *
 * Windows allows ordinary users no symbolic links. There, `lock` is a plain file; see `exclusive-file.ts`.
 */
import {
  closeSync,
  lstatSync,
  readdirSync,
  readlinkSync,
  renameSync,
  rmSync,
  statSync,
  symlinkSync,
} from 'node:fs';
import { connect, type Socket } from 'node:net';
import { join } from 'node:path';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { abortable } from '../abort.ts';
import { toHex, utf8 } from '../bytes.ts';
import { crc32c } from '../checksum.ts';
import { type Clock, sleep } from '../clock.ts';
import { type Deferred, deferred } from '../deferred.ts';
import type { Random } from '../random.ts';
import { unlessMissing } from './directories.ts';
import { ensureLocked, lockFile } from './exclusive-file.ts';
import { fileIdentity } from './file-system.ts';
import {
  type LocalSocket,
  listenIn,
  probeSocket,
  removeSocket,
  socketAddress,
} from './local-socket.ts';
import { bootId, systemClock, systemRandom } from './system.ts';

const HOLDER = 'lock';
const PREFIX = 'lock-';
const FOLLOWER = '.next';
/** Stands for the holder before the first one. */
const NONE = 'lock-none';
/** How long a former holder waits for the processes that asked it for the lock, before it competes again. */
const YIELD_MS = 20;
const RETRY_MS = 10;
/** What a holder sends to the processes that wait for it. */
const RELEASED = 'released';

export type LockStep = 'listening' | 'linked' | 'verified' | 'held' | 'released';

export interface ProcessLockOptions {
  readonly clock?: Clock;
  readonly random?: Random;
  /** Called between the steps, so that a test can stop or kill the process there. */
  readonly onStep?: (step: LockStep) => void;
}

/** The lock cannot be acquired, and waiting would not help. */
class ProcessLockError extends Error {
  override readonly name = 'ProcessLockError';
}

export class ProcessLock {
  readonly #directory: string;
  readonly #clock: Clock;
  /** Part of the names of this object's sockets. */
  readonly #id: string;
  readonly #onStep: (step: LockStep) => void;
  /** Settles when every earlier `run` of this object has ended. */
  #last: Promise<void> = Promise.resolve();
  #socket: LocalSocket | undefined;
  #isHeld = false;
  #isSwept = false;
  #sockets = 0;
  /** The socket that this object closed last. If it is the newest holder, the lock is certainly free. */
  #former = NONE;
  /** Connections of processes that wait for this one to release the lock. */
  readonly #waiting = new Set<Socket>();
  #onServed: Deferred<void> | undefined;

  /** The directory must exist. The files of the lock have names that begin with `lock`. */
  constructor(directory: string, options: ProcessLockOptions = {}) {
    this.#directory = directory;
    this.#clock = options.clock ?? systemClock;
    this.#id = toHex((options.random ?? systemRandom).bytes(8));
    this.#onStep = options.onStep ?? (() => {});
  }

  /**
   * Runs `callback` under the lock, which excludes other processes and other calls. Waits until `signal` aborts.
   * Errors: those of `callback`, `ProcessLockError`, and those of the file system.
   */
  async run<T>(callback: () => T | Promise<T>, signal?: AbortSignal): Promise<T> {
    const earlier = this.#last;
    const turn = deferred<void>();
    this.#last = earlier.then(() => turn.promise);
    try {
      await abortable(earlier, signal);
      // Otherwise a loop of short calls would leave no time for anything else in this process.
      await nextTurn();
      if (process.platform === 'win32') return await this.#runWithFile(callback, signal);
      return await this.#runAlone(callback, signal);
    } finally {
      turn.resolve();
    }
  }

  /** Waits for all calls of `run`. */
  async close(): Promise<void> {
    await this.#last;
    await this.#letOthersFirst();
  }

  async #runAlone<T>(callback: () => T | Promise<T>, signal: AbortSignal | undefined): Promise<T> {
    try {
      await this.#acquire(signal);
      return await callback();
    } finally {
      // Releases first: the caller may go on to block the event loop, and other processes would have to wait.
      this.#release();
    }
  }

  async #runWithFile<T>(
    callback: () => T | Promise<T>,
    signal: AbortSignal | undefined,
  ): Promise<T> {
    const path = join(this.#directory, HOLDER);
    const fd = await lockFile(path, this.#clock, signal);
    try {
      ensureLocked(path);
      return await callback();
    } finally {
      closeSync(fd);
    }
  }

  async #acquire(signal: AbortSignal | undefined): Promise<void> {
    await this.#letOthersFirst();
    while (!this.#isHeld) {
      signal?.throwIfAborted();
      await this.#attempt(signal);
    }
    if (!this.#isSwept) await this.#sweep();
    this.#isSwept = true;
  }

  async #attempt(signal: AbortSignal | undefined): Promise<void> {
    const holder = this.#newest();
    if (holder === this.#former) return await this.#follow(holder);
    const connection = await waitForRelease(this.#directory, holder, signal);
    try {
      if (await this.#isGone(holder)) await this.#follow(holder);
      else if (!connection) await sleep(this.#clock, RETRY_MS, signal);
    } finally {
      // The former holder waits up to `YIELD_MS` for this connection to close before it competes for the lock again.
      connection?.destroy();
    }
  }

  /** The socket of the newest holder, dead or alive, or of the process that is taking over. */
  #newest(): string {
    let name = readLink(join(this.#directory, HOLDER)) ?? NONE;
    for (;;) {
      const next = readLink(join(this.#directory, name + FOLLOWER));
      if (next === undefined) return name;
      name = next;
    }
  }

  /** Steps 1 to 3 in the comment at the top of this file. */
  async #follow(former: string): Promise<void> {
    this.#socket ??= await this.#listen();
    const { name } = this.#socket;
    this.#onStep('listening');
    const link = join(this.#directory, former + FOLLOWER);
    try {
      symlinkSync(name, link);
    } catch (error) {
      if (codeOf(error) === 'EEXIST') return;
      throw error;
    }
    this.#onStep('linked');
    if (this.#newest() !== name) {
      rmSync(link, { force: true });
      this.#release();
      return;
    }
    this.#onStep('verified');
    renameSync(link, join(this.#directory, HOLDER));
    this.#isHeld = true;
    this.#onStep('held');
    if (former !== NONE) removeSocket(this.#directory, former);
  }

  async #listen(): Promise<LocalSocket> {
    const name = `${PREFIX}${this.#id}-${this.#sockets++}-${originOf(this.#directory)}`;
    const socket = await listenIn(this.#directory, name);
    socket.serve((waiting) => {
      waiting.unref().resume();
      waiting.once('close', () => {
        this.#waiting.delete(waiting);
        if (this.#waiting.size === 0) this.#onServed?.resolve();
      });
      this.#waiting.add(waiting);
    });
    return socket;
  }

  /** Also ends a claim that failed half-way. The socket refuses connections from now on. */
  #release(): void {
    if (!this.#socket) return;
    const { name } = this.#socket;
    this.#socket.stop();
    this.#socket = undefined;
    this.#former = name;
    if (!this.#isHeld && !this.#isNamed(name)) removeSocket(this.#directory, name);
    this.#isHeld = false;
    this.#onStep('released');
    // Unlike `end`, `write` reaches the waiting processes without another turn of the event loop.
    for (const waiting of this.#waiting) waiting.write(RELEASED);
  }

  /** Whether the links may lead to the socket. If so, its file must stay and refuse connections. */
  #isNamed(socket: string): boolean {
    try {
      return this.#newest() === socket;
    } catch {
      return true;
    }
  }

  async #letOthersFirst(): Promise<void> {
    if (this.#waiting.size === 0) return;
    this.#onServed = deferred();
    const end = this.#clock.now() + YIELD_MS;
    const cancel = this.#clock.wakeAt(end, () => this.#onServed?.resolve());
    await this.#onServed.promise;
    cancel();
    for (const waiting of this.#waiting) waiting.destroy();
    this.#waiting.clear();
  }

  async #isGone(holder: string): Promise<boolean> {
    const liveness = await probeSocket(this.#directory, holder);
    if (liveness !== 'missing') return liveness === 'refused';
    // The next holder removed the socket, or it was not copied with the directory, or a program deleted it.
    if (this.#newest() !== holder) return false;
    if (!holder.endsWith(originOf(this.#directory))) return true;
    throw new ProcessLockError(
      `the socket ${holder} in ${this.#directory} was deleted, and its process may still hold the lock: end all processes that use the directory, then delete the file ${HOLDER} there`,
    );
  }

  /** Removes the files of processes that were killed before they held the lock. */
  async #sweep(): Promise<void> {
    for (const name of readdirSync(this.#directory)) {
      if (!name.startsWith(PREFIX) || name === this.#socket?.name) continue;
      // While this process holds the lock, a claim to follow another holder is void.
      const isVoid = name.endsWith(FOLLOWER);
      if (isVoid || (await probeSocket(this.#directory, name)) !== 'alive') {
        rmSync(join(this.#directory, name), { force: true });
      }
    }
  }
}

/**
 * Connects to the holder, and waits until it has released the lock or ended. Resolves with `undefined` if no
 * connection can be made.
 */
async function waitForRelease(
  directory: string,
  holder: string,
  signal: AbortSignal | undefined,
): Promise<Socket | undefined> {
  const address = socketAddress(directory, holder);
  const socket = connect(address.path);
  const ended = new Promise<Socket | undefined>((resolve, reject) => {
    for (const event of ['data', 'end']) socket.once(event, () => resolve(socket));
    socket.on('error', (error) => {
      if (!['EACCES', 'EPERM'].includes(codeOf(error))) return resolve(undefined);
      const advice = 'run all processes that share the directory under one account';
      reject(new ProcessLockError(`cannot reach the holder of ${directory}/${HOLDER}: ${advice}`));
    });
  });
  try {
    return await abortable(ended, signal);
  } catch (error) {
    socket.destroy();
    throw error;
  } finally {
    address.release();
  }
}

/**
 * Identifies the directory and the boot of the machine. If a socket from another directory or an earlier boot
 * is missing, no process can be behind it.
 */
function originOf(directory: string): string {
  const identity = fileIdentity(statSync(directory, { bigint: true }));
  return crc32c(utf8(`${bootId()} ${identity}`))
    .toString(16)
    .padStart(8, '0');
}

function readLink(path: string): string | undefined {
  // Checks first, because catching the error for a missing link takes many times as long.
  if (!lstatSync(path, { throwIfNoEntry: false })) return undefined;
  return unlessMissing(() => readlinkSync(path));
}

function codeOf(error: unknown): string {
  return String((error as NodeJS.ErrnoException).code);
}
