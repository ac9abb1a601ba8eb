/**
 * Feeds an HTTP/1.1 connection's input to `node:http` in small parts, taking turns with other
 * connections. Otherwise, `node:http` would process up to 2 MB without yielding, which takes
 * seconds if a client sends one-byte chunks.
 */

import type { Socket } from 'node:net';
import { inputKeyOf } from '../limits/client-group.ts';
import type { Scheduler } from '../limits/scheduler.ts';

/** Lines per part. The parsing time depends on the number of lines (headers, chunks), not on their length. */
const PART_LINES = 512;
const NEWLINE = 0x0a;

/**
 * Call this after `node:http` has taken the socket. Waiting input stays in the socket's own buffer. If a request
 * listener throws, `onFault` gets the error, and the connection is closed.
 */
export function scheduleHttp1Input(
  socket: Socket,
  scheduler: Scheduler,
  onFault: (error: unknown) => void,
): void {
  const [receive] = socket.listeners('data') as [(part: Buffer) => void];
  let isWaiting = false;
  let isReading = false;
  const read = (): Buffer | null => {
    isReading = true;
    const input: Buffer | null = socket.read();
    isReading = false;
    return input;
  };
  /** The chunk that has just arrived. Set only during `scheduler.add`, which may process it synchronously. */
  let arriving: Buffer | undefined;
  const processPart = (): boolean => {
    if (socket.destroyed) return false;
    socket.resume();
    const input = arriving ?? read();
    arriving = undefined;
    // When writing has failed, the socket drops its waiting input some time before it is destroyed.
    if (!input) return false;
    const end = endOfPart(input);
    const rest = input.subarray(end);
    try {
      receive(input.subarray(0, end));
    } catch (error) {
      onFault(error);
      socket.destroy();
      return false;
    }
    // `node:http` pauses the socket if it wants no more input for now, and resumes it later.
    isWaiting = !socket.isPaused() && rest.length + socket.readableLength > 0;
    if (isWaiting) socket.pause();
    if (rest.length > 0) socket.unshift(rest);
    return isWaiting;
  };
  socket.off('data', receive);
  // This listener also stops `node:http` from reading directly from the socket's native handle.
  socket.on('data', (chunk: Buffer) => {
    if (isReading) return;
    if (!isWaiting) {
      isWaiting = true;
      arriving = chunk;
      scheduler.add(inputKeyOf(socket), processPart);
      if (!arriving) return;
      arriving = undefined;
    }
    socket.pause();
    socket.unshift(chunk);
  });
}

function endOfPart(input: Buffer): number {
  let end = 0;
  for (let lines = 0; lines < PART_LINES; lines++) {
    end = input.indexOf(NEWLINE, end) + 1;
    if (end === 0) return input.length;
  }
  return end;
}
