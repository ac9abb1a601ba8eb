/**
 * Sockets between the processes of one machine, found by name in a shared directory. The kernel closes the
 * sockets of a process however it ends, so a refused connection proves that the process is gone. This needs
 * neither clocks nor process ids, and it works between containers that share the directory.
 */
import {
  chmodSync,
  closeSync,
  existsSync,
  lstatSync,
  openSync,
  realpathSync,
  renameSync,
  rmSync,
} from 'node:fs';
import { connect, createServer, type Server, type Socket } from 'node:net';
import { basename, dirname, join } from 'node:path';
import { setPermissions } from './directories.ts';
import { systemClock } from './system.ts';

/** The path of a socket may have 107 bytes on Linux and 103 on macOS. */
const PATH_BYTES_MAX = 100;
const PROBE_MS = 2_000;
const LISTEN_ATTEMPTS = 3;

export interface LocalSocket {
  readonly name: string;
  /** Sets the handler for new connections. Until then they are closed at once. */
  serve(handler: (socket: Socket) => void): void;
  /** Stops listening at once but keeps the file, so that new connections are refused. */
  stop(): void;
  /** Stops listening and removes the file. */
  close(): Promise<void>;
}

/**
 * Listens on a new socket, which does not keep the process alive. Only this user can connect, or with
 * `isGroupShared` also the group that may write to the directory.
 */
export async function listenIn(
  directory: string,
  name: string,
  { isGroupShared = false }: { readonly isGroupShared?: boolean } = {},
): Promise<LocalSocket> {
  for (let attempt = 1; ; attempt++) {
    try {
      return await listenOnce(directory, name, isGroupShared);
    } catch (error) {
      // Between `bind` and `listen` a socket refuses connections, like that of a process that is gone. Another
      // process may have removed it for that reason.
      const { code } = error as NodeJS.ErrnoException;
      if (code !== 'ENOENT' || attempt === LISTEN_ATTEMPTS) throw error;
    }
  }
}

async function listenOnce(
  directory: string,
  name: string,
  isGroupShared: boolean,
): Promise<LocalSocket> {
  let handler: (socket: Socket) => void = (socket) => socket.destroy();
  const server = createServer((socket) => {
    socket.on('error', () => socket.destroy());
    handler(socket);
  });
  const address = socketAddress(directory, name);
  try {
    // Node.js removes the path that it bound when the process ends. After a rename the file stays and refuses
    // connections, which proves that the process is gone. A missing file would prove nothing.
    const bound = process.platform === 'win32' ? address.path : `${address.path}~`;
    await listening(server, bound);
    if (bound !== address.path) {
      if (isGroupShared) setPermissions(bound, directory);
      else chmodSync(bound, 0o600);
      renameSync(bound, address.path);
    }
  } catch (error) {
    server.close();
    throw error;
  } finally {
    address.release();
  }
  server.on('error', () => {});
  server.unref();
  return {
    name,
    serve: (next) => {
      handler = next;
    },
    stop: () => {
      server.close();
    },
    close: () =>
      new Promise((resolve) => {
        server.close(() => {
          try {
            removeSocket(directory, name);
          } catch {
            // The file refuses connections from now on, and the next process removes it.
          }
          resolve();
        });
      }),
  };
}

function listening(server: Server, path: string): Promise<void> {
  return new Promise((resolve, reject) => {
    server.once('error', reject);
    // In a worker of `node:cluster` the socket would otherwise belong to the primary process.
    server.listen({ path, exclusive: true }, () => {
      server.off('error', reject);
      resolve();
    });
  });
}

/**
 * Whether a process listens on a socket. `refused` proves that the process is gone. `missing`: there is no such file.
 * Timeouts and all other errors count as `alive`, because two owners are worse than none.
 */
export type Liveness = 'alive' | 'refused' | 'missing';

export async function probeSocket(directory: string, name: string): Promise<Liveness> {
  const address = socketAddress(directory, name);
  if (process.platform === 'win32') return probePipe(address.path, join(directory, name));
  const probe = new Promise<Liveness>((resolve) => {
    const socket = connect(address.path);
    const respond = (liveness: Liveness): void => {
      cancel();
      socket.destroy();
      resolve(liveness);
    };
    const cancel = systemClock.wakeAt(systemClock.now() + PROBE_MS, () => respond('alive'));
    socket.once('connect', () => respond('alive'));
    socket.once('error', (error) => respond(livenessAfter(error)));
  });
  return await probe.finally(address.release);
}

/**
 * The named pipe of a paused process takes only four connections. Each further `connect` would wait for 30 seconds, and
 * keep this process running. Opening the pipe as a file fails at once instead.
 */
function probePipe(pipe: string, file: string): Liveness {
  try {
    closeSync(openSync(pipe, 'r+'));
    return 'alive';
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'ENOENT') return 'alive';
    // As on other systems, a plain file in place of the socket says that its process has closed it.
    return existsSync(file) ? 'refused' : 'missing';
  }
}

/** What the error of a connection to a socket says about its process. */
export function livenessAfter({ code }: NodeJS.ErrnoException): Liveness {
  // If the file is not a socket, Linux reports ECONNREFUSED and macOS ENOTSOCK.
  if (code === 'ECONNREFUSED' || code === 'ENOTSOCK') return 'refused';
  return code === 'ENOENT' ? 'missing' : 'alive';
}

/** Removes the file at `path` if it is a socket whose process has ended. */
export async function removeDeadSocket(path: string): Promise<void> {
  const found = lstatSync(path, { throwIfNoEntry: false });
  if (!found?.isSocket()) return;
  if ((await probeSocket(dirname(path), basename(path))) !== 'refused') return;
  // Another process may have replaced it meanwhile.
  const isSame = lstatSync(path, { throwIfNoEntry: false })?.ctimeMs === found.ctimeMs;
  if (isSame) rmSync(path);
}

/** Removes the socket file of a process that has ended. */
export function removeSocket(directory: string, name: string): void {
  const address = socketAddress(directory, name);
  try {
    // A named pipe has no file, but an empty file may stand for it.
    rmSync(process.platform === 'win32' ? join(directory, name) : address.path, { force: true });
  } finally {
    address.release();
  }
}

/**
 * The path for `bind` and `connect`. Node.js would silently cut a path that is too long. So Linux then reaches the
 * directory through an open file descriptor, and other systems put the socket into `/tmp`. Windows has named pipes
 * instead of files.
 */
export function socketAddress(
  directory: string,
  name: string,
): { readonly path: string; release(): void } {
  const release = (): void => {};
  if (process.platform === 'win32') return { path: `\\\\.\\pipe\\holdfast-${name}`, release };
  const path = join(realpathSync.native(directory), name);
  if (Buffer.byteLength(path) <= PATH_BYTES_MAX) return { path, release };
  if (process.platform !== 'linux') return { path: join('/tmp', name), release };
  const fd = openSync(directory, 'r');
  return { path: `/proc/self/fd/${fd}/${name}`, release: () => closeSync(fd) };
}
