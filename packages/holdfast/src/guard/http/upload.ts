/** Forwards the body of a request to a service that may answer before it has read all of it. */
import type { ClientRequest, IncomingMessage } from 'node:http';
import type { Socket } from 'node:net';

/** How long a service may take to answer after it has stopped reading. */
const RESPONSE_MS = 10_000;
const NO_LONGER_READ: ReadonlySet<unknown> = new Set(['EPIPE', 'ECONNRESET']);

type Written = (error?: Error | null) => void;

/**
 * For `agent`: each request to a service gets its own connection. Reuse has three risks. A service could close an idle
 * connection just as the next request is sent. A service that does not read a body would parse it as the next request.
 * A service that authenticates connections (RFC 4559, 6) would mistake the next client for this one.
 */
export const OWN_CONNECTION = false;

export function forwardBody(request: IncomingMessage, out: ClientRequest): void {
  forwardUntilLast(request, out, (last) => out.end(last));
}

/**
 * Sends a body, but holds back its end: the last piece, or the terminator of a body without a length. Calls `complete`
 * with the last piece, if any, when the rest has been sent. Until then, the service cannot act on the request.
 */
export function forwardUntilLast(
  request: IncomingMessage,
  out: ClientRequest,
  complete: (last?: Uint8Array) => void,
): void {
  out.once('socket', (socket) => readResponseAfterUpload(out, socket));
  let missingBytes = Number(request.headers['content-length'] ?? Number.POSITIVE_INFINITY);
  let last: Uint8Array | undefined;
  let unsent = 0;
  const finish = (): void => {
    if (request.readableEnded && unsent === 0 && !out.destroyed) complete(last);
  };
  request.on('data', (piece: Uint8Array) => {
    if (out.destroyed) return;
    missingBytes -= piece.length;
    if (missingBytes === 0) {
      last = piece;
      return;
    }
    unsent++;
    const hasSpace = out.write(piece, () => {
      unsent--;
      finish();
    });
    if (!hasSpace) request.pause();
  });
  out.on('drain', () => request.resume());
  request.once('end', finish);
  // The unread rest of an upload would block the connection of the client.
  out.once('close', () => request.resume());
}

/** Resolves when the connection is established, including TLS, so that a write is sent without delay. */
export function connected(out: ClientRequest): Promise<void> {
  return new Promise((resolve) => {
    out.once('socket', (socket) => {
      if (out.reusedSocket) resolve();
      else socket.once(out.protocol === 'https:' ? 'secureConnect' : 'connect', resolve);
    });
  });
}

/**
 * A service that refuses an upload may answer and close the connection at once. Then the next write fails before
 * Node.js has read the answer, and would discard it. So the error of such a write is hidden, and the rest of the upload
 * is dropped. It is unknown how much the service has received, so a newer token still waits for the answer or for the
 * end of the connection.
 */
function readResponseAfterUpload(out: ClientRequest, socket: Socket): void {
  const { _write: write, _writev: writeAll } = socket;
  let hasEnded = false;
  let hasResponse = false;
  out.once('response', () => {
    hasResponse = true;
    socket.setTimeout(0);
  });
  // The connection may serve another request.
  out.once('close', () => {
    if (hasEnded) socket.destroy();
    else Object.assign(socket, { _write: write, _writev: writeAll });
  });
  const endOnRejection = (written: Written): Written => {
    return (error) => {
      if (!NO_LONGER_READ.has((error as NodeJS.ErrnoException | undefined)?.code)) {
        return written(error);
      }
      hasEnded = true;
      if (!hasResponse) socket.setTimeout(RESPONSE_MS, () => socket.destroy(error!));
      written();
    };
  };
  socket._write = (chunk, encoding, written) => {
    if (hasEnded) written();
    else write.call(socket, chunk, encoding, endOnRejection(written));
  };
  socket._writev = (chunks, written) => {
    if (hasEnded) written();
    else writeAll!.call(socket, chunks, endOnRejection(written));
  };
}
