/** How the proxies handle a client's connection: queue pipelined requests, send answers, and close it if it stalls. */
import type { IncomingMessage, ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import { sleep } from '../../base/clock.ts';
import { systemClock } from '../../base/node/system.ts';

/**
 * The most pipelined requests that may wait on one connection. Each takes memory, so one more closes the connection.
 */
const PIPELINED_MAX = 100;
/**
 * How long a pipelined request may wait with an incomplete body. While a body is unread, Node.js does not notice that
 * the client has disconnected.
 */
const UNREAD_BODY_MS = 5_000;
const pipelined = new WeakMap<Socket, number>();

/**
 * Resolves when the earlier requests on the connection have been answered (pipelining of HTTP/1.1). Until then Node.js
 * does not report to this response that the connection has closed, so its request must not be admitted. Returns false
 * if the connection takes no more answers. Then drop the request: Node.js may end the process if it is answered out of turn.
 */
export async function waitForPipeline(response: ServerResponse): Promise<boolean> {
  const { socket } = response.req;
  if (!socket.writable) {
    // Discards the body: while it is unread, Node.js does not notice the end of the connection.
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
 * Closes the connection of an aborted request if two checks in a row find the service waiting for the client. The
 * client may be paused, or send a byte now and then, and would keep newer tokens out for ever.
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

/** How long the rest of a refused request is read and dropped. */
const LINGER_MS = 1_000;

export function respond(
  request: IncomingMessage,
  response: ServerResponse,
  { status, headers, body }: { status: number; headers: object; body: string },
): void {
  // The unread rest of a request would block the connection, so it is closed after the answer.
  const close = request.complete ? {} : { connection: 'close' };
  const length = { 'content-length': String(Buffer.byteLength(body)) };
  response.writeHead(status, { ...headers, ...length, ...close });
  request.resume();
  if (request.complete) {
    response.end(body);
    return;
  }
  // Closing during an upload resets the connection, and the client may lose the answer.
  response.write(body);
  const cancel = systemClock.wakeAt(systemClock.now() + LINGER_MS, () => response.end());
  request.once('end', () => response.end());
  response.once('close', cancel);
}
