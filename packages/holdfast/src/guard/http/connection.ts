/**
 * Client connection handling for the proxies: queuing pipelined requests, sending responses, and
 * closing stalled connections.
 */
import type { IncomingMessage, ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import { sleep } from '../../base/clock.ts';
import { systemClock } from '../../base/node/system.ts';

/**
 * How many pipelined requests can wait on one connection. Each uses memory, so exceeding the limit
 * closes the connection.
 */
const PIPELINED_MAX = 100;
/**
 * How long a pipelined request can wait with an incomplete body. Until the body is read, Node.js
 * doesn't notice if the client disconnects.
 */
const UNREAD_BODY_MS = 5_000;
const pipelined = new WeakMap<Socket, number>();

/**
 * Waits until all earlier requests on the connection have their responses (HTTP/1.1 pipelining).
 * Before that, Node.js wouldn't tell this response if the connection closed, so the request must
 * not be accepted yet.
 *
 * Returns `false` if the connection is no longer writable. The caller must then drop the request,
 * because responding out of turn can crash Node.js.
 */
export async function waitForPipeline(response: ServerResponse): Promise<boolean> {
  const { socket } = response.req;
  if (!socket.writable) {
    // Discard the body, because Node.js doesn't notice a closed connection while the body is
    // unread.
    response.req.resume();
    return false;
  }
  if (response.socket !== null || response.writableFinished) return true;
  const count = (pipelined.get(socket) ?? 0) + 1;
  pipelined.set(socket, count);
  if (count > PIPELINED_MAX) socket.destroy();
  const closeIfUnread = (): unknown => response.req.complete || socket.destroy();
  const cancel = systemClock.wakeAt(systemClock.now() + UNREAD_BODY_MS, closeIfUnread, true);
  await new Promise((resolve) => response.once('socket', resolve));
  cancel();
  pipelined.set(socket, (pipelined.get(socket) ?? 0) - 1);
  return true;
}

/** How long an aborted request may wait for its client. */
const STALL_MS = 100;

/**
 * Closes an aborted request's connection if two checks in a row find the service waiting on the
 * client. A client that's paused or trickling bytes would otherwise block newer holders forever.
 */
export function cutOffWhenStalled(
  request: IncomingMessage,
  response: ServerResponse,
  signal: AbortSignal,
): void {
  const watch = async (): Promise<void> => {
    let wasLate = false;
    while (!response.writableEnded && !response.destroyed) {
      const isBodyLate = !request.complete && request.readableLength === 0;
      const isLate = isBodyLate || response.writableLength > 0;
      if (wasLate && isLate) response.socket?.destroy();
      wasLate = isLate;
      await sleep(systemClock, STALL_MS);
    }
  };
  signal.addEventListener('abort', watch, { once: true });
}

/** How long to keep reading and discarding the rest of a rejected request. */
const LINGER_MS = 1_000;

export function respond(
  request: IncomingMessage,
  response: ServerResponse,
  { status, headers, body }: { status: number; headers: object; body: string },
): void {
  // Unread request data would block the connection, so close it after responding.
  const close = request.complete ? {} : { connection: 'close' };
  const length = { 'content-length': String(Buffer.byteLength(body)) };
  response.writeHead(status, { ...headers, ...length, ...close });
  request.resume();
  if (request.complete) {
    response.end(body);
    return;
  }
  // Closing during an upload resets the connection, which could make the client miss the response.
  response.write(body);
  const cancel = systemClock.wakeAt(systemClock.now() + LINGER_MS, () => response.end());
  request.once('end', () => response.end());
  response.once('close', cancel);
}
