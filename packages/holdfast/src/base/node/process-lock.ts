/**
 * A mutex for processes that share a directory on one machine.
 *
 * Each attempt to take the lock uses a socket with a unique name, and the `lock` symlink points to
 * the latest holder's socket. The lock is free when that socket stops accepting connections, either
 * because its process exited or because it released the lock. A paused process still accepts
 * connections, so others wait for it. None of this relies on clocks or process IDs.
 *
 * A process takes over from the previous holder `h` in three steps:
 * 1. It creates a symlink `h.next` that points to its own listening socket. This fails if the link
 *    already exists.
 * 2. It follows the chain of links starting at `lock`. If the chain leads to its own socket, it
 *    holds the lock. If not, another process already took over from `h`, and the attempt fails.
 * 3. It renames `h.next` to `lock`.
 *
 * Only a holder changes `lock`, and `lock` never points to the same socket twice. As a result, two
 * processes can never hold the lock at once, no matter how long one is paused between steps.
 *
 * Windows doesn't let ordinary users create symlinks, so `lock` is a regular file there. See
 * `exclusive-file.ts`.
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
/** The placeholder for the previous holder when the lock has never been held. */
const NONE = 'lock-none';
/** How long a previous holder lets waiting processes go first before it competes again. */
const YIELD_MS = 20;
const RETRY_MS = 10;
/** The message that a holder sends to waiting processes. */
const RELEASED = 'released';

export type LockStep = 'listening' | 'linked' | 'verified' | 'held' | 'released';

export interface ProcessLockOptions {
  readonly clock?: Clock;
  readonly random?: Random;
  /** Called between steps, so that tests can pause or kill the process at that point. */
  readonly onStep?: (step: LockStep) => void;
}

/** Thrown when the lock can't be acquired and waiting wouldn't help. */
class ProcessLockError extends Error {
  override readonly name = 'ProcessLockError';
}

export class ProcessLock {
  readonly #directory: string;
  readonly #clock: Clock;
  /** Makes this instance's socket names unique. */
  readonly #id: string;
  readonly #onStep: (step: LockStep) => void;
  /** Settles once all earlier `run` calls on this instance have finished. */
  #last: Promise<void> = Promise.resolve();
  #socket: LocalSocket | undefined;
  #isHeld = false;
  #isSwept = false;
  #sockets = 0;
  /** The last socket that this instance closed. If it's the latest holder, the lock is free. */
  #former = NONE;
  /** Connections from processes that are waiting for us to release the lock. */
  readonly #waiting = new Set<Socket>();
  #onServed: PromiseWithResolvers<void> | undefined;

  /** The directory must exist. All files that the lock creates there start with `lock`. */
  constructor(directory: string, options: ProcessLockOptions = {}) {
    this.#directory = directory;
    this.#clock = options.clock ?? systemClock;
    this.#id = toHex((options.random ?? systemRandom).bytes(8));
    this.#onStep = options.onStep ?? (() => {});
  }

  /**
   * Runs `callback` while holding the lock, which excludes both other processes and other calls in
   * this one. Waits for the lock unless `signal` aborts. Throws `ProcessLockError` if the lock
   * can't be acquired, and passes on errors from `callback` and the file system.
   */
  async run<T>(callback: () => T | Promise<T>, signal?: AbortSignal): Promise<T> {
    const earlier = this.#last;
    const turn = Promise.withResolvers<void>();
    this.#last = earlier.then(() => turn.promise);
    try {
      await abortable(earlier, signal);
      // Yield, so that a tight loop of short calls can't starve the event loop.
      await nextTurn();
      if (process.platform === 'win32') return await this.#runWithFile(callback, signal);
      return await this.#runAlone(callback, signal);
    } finally {
      turn.resolve();
    }
  }

  /** Waits for all `run` calls to finish. */
  async close(): Promise<void> {
    await this.#last;
    await this.#letOthersFirst();
  }

  async #runAlone<T>(callback: () => T | Promise<T>, signal: AbortSignal | undefined): Promise<T> {
    try {
      await this.#acquire(signal);
      return await callback();
    } finally {
      // Release before returning, in case the caller then blocks the event loop and stalls others.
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
      // Disconnect last, because the previous holder takes that as its cue to compete again.
      connection?.destroy();
    }
  }

  /** Returns the socket name for the latest holder (dead or alive), or a process taking over. */
  #newest(): string {
    let name = readLink(join(this.#directory, HOLDER)) ?? NONE;
    for (;;) {
      const next = readLink(join(this.#directory, name + FOLLOWER));
      if (next === undefined) return name;
      name = next;
    }
  }

  /** Performs the three takeover steps described at the top of this file. */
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

  /** Releases the lock or cleans up a failed attempt. The socket stops accepting connections. */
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

  /** Returns whether the links may lead to this socket, in which case its file has to stay. */
  #isNamed(socket: string): boolean {
    try {
      return this.#newest() === socket;
    } catch {
      return true;
    }
  }

  async #letOthersFirst(): Promise<void> {
    if (this.#waiting.size === 0) return;
    this.#onServed = Promise.withResolvers();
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
    // The holder's socket file is missing. Either the next holder removed it, the directory was
    // copied without it, or another program deleted it.
    if (this.#newest() !== holder) return false;
    if (!holder.endsWith(originOf(this.#directory))) return true;
    throw new ProcessLockError(
      `The socket ${holder} in ${this.#directory} was deleted, but its process may still hold the lock. Stop all processes that use the directory, then delete its "${HOLDER}" file.`,
    );
  }

  /** Removes files left by processes that were killed before they acquired the lock. */
  async #sweep(): Promise<void> {
    for (const name of readdirSync(this.#directory)) {
      if (!name.startsWith(PREFIX) || name === this.#socket?.name) continue;
      // We hold the lock, so any link that tries to succeed another holder is obsolete.
      const isVoid = name.endsWith(FOLLOWER);
      if (isVoid || (await probeSocket(this.#directory, name)) !== 'alive') {
        rmSync(join(this.#directory, name), { force: true });
      }
    }
  }
}

/**
 * Connects to the holder, and waits until it releases the lock or exits. Resolves to `undefined` if
 * connecting fails.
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
      const advice = 'Run all processes that share the directory under one account.';
      reject(
        new ProcessLockError(
          `This user isn't allowed to connect to the holder of ${directory}/${HOLDER}. ${advice}`,
        ),
      );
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
 * Returns a fingerprint of the directory and the current boot. If a missing socket came from
 * another directory or an earlier boot, we know that its process can't be holding this lock.
 */
function originOf(directory: string): string {
  const identity = fileIdentity(statSync(directory, { bigint: true }));
  return crc32c(utf8(`${bootId()} ${identity}`))
    .toString(16)
    .padStart(8, '0');
}

function readLink(path: string): string | undefined {
  // Check first, because catching the error for a missing link is many times slower.
  if (!lstatSync(path, { throwIfNoEntry: false })) return undefined;
  return unlessMissing(() => readlinkSync(path));
}

function codeOf(error: unknown): string {
  return String((error as NodeJS.ErrnoException).code);
}
