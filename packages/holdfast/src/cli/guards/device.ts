/** Opens the device that `holdfast guard device` protects. */
import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import { close, closeSync, constants, openSync, read, statSync, write } from 'node:fs';
import { connect, type Socket } from 'node:net';
import { join } from 'node:path';
import { Duplex } from 'node:stream';
import { isatty } from 'node:tty';
import { promisify } from 'node:util';
import { utf8 } from '../../base/bytes.ts';
import { crc32c } from '../../base/checksum.ts';
import { sleep, waitAtMost } from '../../base/clock.ts';
import { makeDirectory } from '../../base/node/directories.ts';
import { ProcessLock } from '../../base/node/process-lock.ts';
import { systemClock } from '../../base/node/system.ts';
import { HoldfastError } from '../../model/errors.ts';
import { hostAndPort } from '../address.ts';

/**
 * Passes bytes through unchanged, and makes reads wait for at least one byte. Unlike `stty raw`,
 * this leaves flow control on, which a printer may need.
 */
const TERMINAL_MODE =
  '-icanon -echo -isig -iexten -opost -icrnl -inlcr -igncr -istrip min 1 time 0';

const STTY_MS_MAX = 10_000;
const CLOSE_MS_MAX = 10_000;
/** How long to wait for the previous guard to shut down and unlock the device. */
const LOCK_MS_MAX = 2 * CLOSE_MS_MAX;
/**
 * `O_NOCTTY` keeps a terminal from killing this process with a signal, and `O_NONBLOCK` keeps a
 * pending read from preventing its exit.
 */
const OPEN_FLAGS = constants.O_RDWR | constants.O_NOCTTY | constants.O_NONBLOCK;
/** We have to poll, because Node.js can't wait for an arbitrary device to become ready. */
const POLL_MS = 5;
const [readFrom, writeTo] = [promisify(read), promisify(write)];

export interface Device {
  readonly stream: Duplex;
  /**
   * Closes the device without losing acknowledged bytes or truncating a frame. Throws `unavailable`
   * if the device is too slow for that.
   */
  close(): Promise<void>;
}

export interface DeviceOptions {
  /** Where the high-water marks are stored. */
  readonly directory: string;
  readonly delimiter: number | undefined;
}

/**
 * Opens the device once the previous guard has closed it, so that the previous guard's last bytes
 * arrive first. Throws `unavailable` if the device can't be opened, or `unsupported` for anything
 * but TCP on Windows.
 */
export async function openDevice(
  place: string,
  { directory, delimiter }: DeviceOptions,
): Promise<Device> {
  if (process.platform === 'win32' && !place.startsWith('tcp:')) {
    const text =
      "Device files and Unix sockets aren't supported on Windows. Use --device tcp:HOST:PORT.";
    throw new HoldfastError('unsupported', text);
  }
  const release = await lockDevice(place, directory);
  try {
    const { stream, close } = await open(place, delimiter);
    return { stream, close: () => close().finally(release) };
  } catch (error) {
    await release();
    throw error;
  }
}

/** Returns a function that releases the lock. */
async function lockDevice(place: string, marks: string): Promise<() => Promise<void>> {
  const directory = join(marks, `device-${crc32c(utf8(place)).toString(16)}`);
  makeDirectory(directory, 0o700);
  const lock = new ProcessLock(directory);
  const [acquired, released] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
  const hold = (): Promise<void> => {
    acquired.resolve();
    return released.promise;
  };
  await Promise.race([acquired.promise, lock.run(hold, AbortSignal.timeout(LOCK_MS_MAX))]).catch(
    (cause) => {
      const text = `Couldn't lock the device at ${place}. Stop the other guard that's using it.`;
      throw new HoldfastError('unavailable', text, { cause });
    },
  );
  return () => {
    released.resolve();
    return lock.close();
  };
}

async function open(place: string, delimiter: number | undefined): Promise<Device> {
  const [, scheme, rest = ''] = /^(tcp|unix):(.+)$/.exec(place) ?? [];
  if (scheme === undefined) return openFile(place, delimiter);
  const socket = scheme === 'tcp' ? connect(hostAndPort('device tcp:', rest)) : connect(rest);
  await once(socket, 'connect').catch((error: Error) => {
    throw new HoldfastError(
      'unavailable',
      `Couldn't reach the device at ${place}: ${error.message}`,
    );
  });
  return { stream: socket, close: () => closeSocket(socket) };
}

/**
 * Closes gracefully, because acknowledged bytes may still be buffered in the kernel. Otherwise they
 * could be lost, or arrive after the next guard's bytes.
 */
async function closeSocket(socket: Socket): Promise<void> {
  if (socket.destroyed) return;
  const closed = new Promise((resolve) => socket.once('close', resolve));
  socket.end().resume();
  await waitAtMost(systemClock, CLOSE_MS_MAX, closed);
  if (socket.destroyed && !socket.errored) return;
  // Reset the connection if possible. A Unix socket (no remote port) can only be destroyed.
  if (socket.remotePort === undefined || socket.destroyed) socket.destroy();
  else socket.resetAndDestroy();
  throw new HoldfastError(
    'unavailable',
    "The device didn't close its connection, so it may have missed the last bytes.",
  );
}

function openFile(path: string, delimiter: number | undefined): Device {
  try {
    // The guard would read its own writes back from a FIFO, and would overwrite a regular file.
    if (!statSync(path).isCharacterDevice()) throw new Error(`${path} is not a character device.`);
    const fd = openSync(path, OPEN_FLAGS);
    const isTerminal = isatty(fd);
    if (isTerminal) setTerminalMode(path);
    const stream = new CharacterDevice(fd, isTerminal);
    return { stream, close: () => stream.closeAfterFrame(delimiter) };
  } catch (error) {
    throw new HoldfastError('unavailable', `Couldn't open the device: ${(error as Error).message}`);
  }
}

/**
 * Configures a terminal with `stty`. It gets its own file descriptor, because Node.js switches a
 * child process's input to blocking mode.
 */
function setTerminalMode(path: string): void {
  const fd = openSync(path, OPEN_FLAGS);
  try {
    execFileSync('stty', TERMINAL_MODE.split(' '), {
      stdio: [fd, 'ignore', 'pipe'],
      timeout: STTY_MS_MAX,
    });
  } finally {
    closeSync(fd);
  }
}

/**
 * A write only completes once the driver has accepted every byte, because that's when the guard
 * acknowledges it.
 */
export class CharacterDevice extends Duplex {
  readonly #fd: number;
  readonly #isTerminal: boolean;
  /**
   * The most recent read and write. We wait for both before closing the descriptor, because its
   * number can be reused immediately.
   */
  #reading: Promise<unknown> | undefined;
  #writing: Promise<unknown> | undefined;
  /** Set to the frame delimiter when the device starts closing. */
  #lastByte: number | undefined;

  constructor(fd: number, isTerminal: boolean) {
    super();
    this.#fd = fd;
    this.#isTerminal = isTerminal;
  }

  async closeAfterFrame(delimiter: number | undefined): Promise<void> {
    this.#lastByte = delimiter;
    const isWriting = (): boolean =>
      delimiter !== undefined && !this.destroyed && this.writableLength > 0;
    if (isWriting()) await waitAtMost(systemClock, CLOSE_MS_MAX, this.#writing!);
    const isCut = isWriting();
    this.destroy();
    if (isCut)
      throw new HoldfastError(
        'unavailable',
        'The device is blocked and may have received an incomplete frame.',
      );
  }

  override _read(size: number): void {
    this.#reading = this.#readOnce(size).catch((error: NodeJS.ErrnoException) => {
      // The driver doesn't support reading.
      if (error.code === 'EINVAL' && !this.#isTerminal) this.push(null);
      else this.destroy(error);
    });
  }

  async #readOnce(size: number): Promise<void> {
    const buffer = Buffer.allocUnsafe(size);
    const { bytesRead } = await this.#whenReady(() => readFrom(this.#fd, buffer, 0, size, null));
    if (bytesRead > 0) this.push(buffer.subarray(0, bytesRead));
    // End of input means that a terminal has hung up. Any other device may just be write-only.
    else if (this.#isTerminal) this.destroy();
    else this.push(null);
  }

  override _write(chunk: Buffer, _encoding: string, done: (error?: Error) => void): void {
    this.#writing = this.#writeAll(chunk).then(() => done(), done);
  }

  async #writeAll(chunk: Buffer): Promise<void> {
    for (let at = 0; at < chunk.length;) {
      at += (await this.#whenReady(() => writeTo(this.#fd, chunk, at, this.#endOf(chunk, at) - at)))
        .bytesWritten;
    }
  }

  /**
   * Returns the offset to write up to. While the device is closing, that's the end of the current
   * frame.
   */
  #endOf(chunk: Buffer, at: number): number {
    if (this.#lastByte === undefined) return chunk.length;
    if (at === 0 || chunk[at - 1] === this.#lastByte) throw closedError();
    return chunk.indexOf(this.#lastByte, at) + 1 || chunk.length;
  }

  async #whenReady<T>(call: () => Promise<T>): Promise<T> {
    while (!this.destroyed) {
      try {
        return await call();
      } catch (error) {
        if ((error as NodeJS.ErrnoException).code !== 'EAGAIN') throw error;
      }
      await sleep(systemClock, POLL_MS);
    }
    throw closedError();
  }

  override _destroy(error: Error | null, done: (error: Error | null) => void): void {
    void Promise.all([this.#reading, this.#writing]).then(() => close(this.#fd, () => done(error)));
  }
}

function closedError(): HoldfastError {
  return new HoldfastError('closed', 'The device was closed.');
}
