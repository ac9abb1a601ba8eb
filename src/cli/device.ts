/** Opens the device of `holdfast guard device`. */
import { spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { closeSync, constants, createReadStream, createWriteStream, openSync, read } from 'node:fs';
import { connect } from 'node:net';
import { Duplex } from 'node:stream';
import { isatty } from 'node:tty';
import { HoldfastError } from '../model/errors.ts';
import { hostAndPort } from './address.ts';

/** Bytes pass unchanged, and a read waits for one. Unlike `stty raw`, this keeps the flow control, which a printer may need. */
const TERMINAL_MODE =
  '-icanon -echo -isig -iexten -opost -icrnl -inlcr -igncr -istrip min 1 time 0';

/** A file is not read before `mayRead`, because such a read cannot be cancelled. Errors: `unavailable`. */
export async function openDevice(place: string, mayRead: Promise<void>): Promise<Duplex> {
  const [, scheme, rest = ''] = /^(tcp|unix):(.+)$/.exec(place) ?? [];
  if (scheme === undefined) return openFile(place, mayRead);
  const socket = scheme === 'tcp' ? connect(hostAndPort('device tcp:', rest)) : connect(rest);
  await once(socket, 'connect').catch((error: Error) => {
    throw new HoldfastError('unavailable', `cannot reach the device at ${place}: ${error.message}`);
  });
  return socket;
}

/** Opens a character device. One descriptor is used to read and write. */
function openFile(path: string, mayRead: Promise<void>): Duplex {
  let fd: number;
  try {
    // A controlling terminal could end this process with a signal.
    fd = openSync(path, constants.O_RDWR | constants.O_NOCTTY);
  } catch (error) {
    throw new HoldfastError('unavailable', `cannot open the device: ${(error as Error).message}`);
  }
  const isTerminal = isatty(fd) && process.platform !== 'win32';
  if (isTerminal) setTerminalMode(fd);
  const fs = {
    read: (...args: unknown[]) => void mayRead.then(() => Reflect.apply(read, undefined, args)),
    // Each stream closes its descriptor, which is the same one here.
    close: (_fd: number, done?: () => void) => done?.(),
  };
  const readable = createReadStream('', { fd, fs });
  const device = Duplex.from({ readable, writable: createWriteStream('', { fd }) });
  // A terminal has hung up. Another device may only take writes.
  if (isTerminal) readable.once('end', () => device.destroy());
  return device;
}

function setTerminalMode(fd: number): void {
  const { status, stderr, error } = spawnSync('stty', TERMINAL_MODE.split(' '), {
    stdio: [fd, 'ignore', 'pipe'],
  });
  if (status === 0) return;
  closeSync(fd);
  throw new HoldfastError(
    'unavailable',
    `cannot set the mode of the device with stty: ${error?.message ?? stderr}`,
  );
}
