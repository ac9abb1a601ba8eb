/**
 * Named sockets in a shared directory, for processes on one machine. The kernel closes a process's
 * sockets no matter how it exits, so `ECONNREFUSED` proves that the process is gone. This doesn't
 * rely on clocks or process IDs, and it works between containers that share the directory.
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

/** Socket paths are limited to 107 bytes on Linux and 103 on macOS. */
const PATH_BYTES_MAX = 100;
const PROBE_MS = 2_000;
const LISTEN_ATTEMPTS = 3;

export interface LocalSocket {
  readonly name: string;
  /** Sets the handler for new connections. Until it's set, they're closed immediately. */
  serve(handler: (socket: Socket) => void): void;
  /** Stops listening immediately but keeps the file, so new connections get `ECONNREFUSED`. */
  stop(): void;
  /** Stops listening and removes the file. */
  close(): Promise<void>;
}

/**
 * Listens on a new socket, which doesn't keep the process alive. By default, only this user can
 * connect. With `isGroupShared`, so can the directory's group if it has write access.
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
      // Retry if our socket file is gone. Between `bind` and `listen`, it looks like a dead
      // process's socket, so another process may have deleted it.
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
    // Bind to a temporary name and rename it, because Node.js deletes the bound path on exit. We
    // need the file to remain, since a dead socket proves that the process is gone and a missing
    // file doesn't.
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
            // It's safe to leave the socket file behind, because the next process removes it.
          }
          resolve();
        });
      }),
  };
}

function listening(server: Server, path: string): Promise<void> {
  return new Promise((resolve, reject) => {
    server.once('error', reject);
    // Without `exclusive`, a `node:cluster` worker's socket would belong to the primary process.
    server.listen({ path, exclusive: true }, () => {
      server.off('error', reject);
      resolve();
    });
  });
}

/**
 * Whether a process is listening on a socket. `refused` proves that the process is gone, and
 * `missing` means that the file doesn't exist. Timeouts and all other errors count as `alive`,
 * because having two owners is worse than having none.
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
 * Probes a Windows named pipe. A paused process's pipe only accepts four connections, after which
 * `connect` would hang for 30 seconds and keep this process alive. Opening the pipe as a file fails
 * immediately instead.
 */
function probePipe(pipe: string, file: string): Liveness {
  try {
    closeSync(openSync(pipe, 'r+'));
    return 'alive';
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'ENOENT') return 'alive';
    // As on other systems, a regular file with the socket's name means that its process closed it.
    return existsSync(file) ? 'refused' : 'missing';
  }
}

/** Interprets a connection error as the listening process's liveness. */
export function livenessAfter({ code }: NodeJS.ErrnoException): Liveness {
  // If the file isn't a socket, Linux reports ECONNREFUSED and macOS reports ENOTSOCK.
  if (code === 'ECONNREFUSED' || code === 'ENOTSOCK') return 'refused';
  return code === 'ENOENT' ? 'missing' : 'alive';
}

/** Removes the file at `path` if it's a dead process's socket. */
export async function removeDeadSocket(path: string): Promise<void> {
  const found = lstatSync(path, { throwIfNoEntry: false });
  if (!found?.isSocket()) return;
  if ((await probeSocket(dirname(path), basename(path))) !== 'refused') return;
  // Another process may have replaced the socket while we were probing it. We can't compare
  // `ctime`, because that also changes when someone removes a hard link to the socket.
  const isSame = lstatSync(path, { throwIfNoEntry: false })?.mtimeMs === found.mtimeMs;
  if (isSame) rmSync(path);
}

/** Removes a dead process's socket file. */
export function removeSocket(directory: string, name: string): void {
  const address = socketAddress(directory, name);
  try {
    // On Windows, the socket is a named pipe, so there's at most a placeholder file to remove.
    rmSync(process.platform === 'win32' ? join(directory, name) : address.path, { force: true });
  } finally {
    address.release();
  }
}

/**
 * Returns the path to use for `bind` and `connect`. Node.js silently truncates socket paths that
 * are too long, so for a long path, we go through an open file descriptor on Linux and use `/tmp`
 * elsewhere. Windows uses named pipes instead of files.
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
