/**
 * Reads a socket into one reused buffer and copies the received bytes out of it.
 *
 * By default Node.js allocates 64 KiB for each read and shrinks the buffer afterwards. For a short
 * request this costs more than parsing it. The `onread` option of `net.connect` avoids it, but
 * Node.js has no such option for accepted sockets. So this module sets the same internal fields. If
 * a version of Node.js does not have them, sockets are read as usual.
 */
import { Socket } from 'node:net';
import { copyBytes } from '../../base/allocate.ts';
import type { Bytes } from '../../base/bytes.ts';

/** The size of a full read, after which the socket probably has more. */
export const FULL_READ_BYTES = 65_536;
/** Node.js reads this much beyond what its reader has taken. */
export const READ_AHEAD_BYTES: number = 2 * FULL_READ_BYTES;

/** Shared by all sockets: each read is copied before the next one begins. */
const MEMORY: Bytes = new Uint8Array(FULL_READ_BYTES);

interface Handle {
  useUserBuffer?(memory: Bytes): void;
}

interface Inside {
  _handle?: Handle | null;
  [name: symbol]: unknown;
}

const symbols = new Map(
  Object.getOwnPropertySymbols(new Socket()).map((symbol) => [symbol.description, symbol]),
);
const BUFFER = symbols.get('kBuffer');
const CALLBACK = symbols.get('kBufferCb');

/**
 * Passes all bytes that arrive from now on to `read`, without 'data' events. Bytes that the socket
 * has buffered already are still delivered by 'data'. Returns false, and changes nothing, if the
 * socket does not support this.
 */
export function readInto(socket: Socket, read: (bytes: Bytes) => void): boolean {
  const inside = socket as unknown as Inside;
  const handle = inside._handle;
  if (!BUFFER || !CALLBACK || !handle?.useUserBuffer || 'encrypted' in socket) return false;
  if (inside[BUFFER] !== null) return false;
  inside[BUFFER] = MEMORY;
  inside[CALLBACK] = (length: number): boolean => {
    read(copyBytes(MEMORY, 0, length));
    return true;
  };
  handle.useUserBuffer(MEMORY);
  return true;
}
