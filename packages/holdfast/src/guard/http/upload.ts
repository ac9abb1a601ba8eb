/** Forwards a request body to a service that might respond before reading all of it. */
import type { ClientRequest, IncomingMessage } from 'node:http';
import type { Socket } from 'node:net';

/** How long a service has to respond after it stops reading. */
const RESPONSE_MS = 10_000;
const NO_LONGER_READ: ReadonlySet<unknown> = new Set(['EPIPE', 'ECONNRESET']);

type Written = (error?: Error | null) => void;

/**
 * The `agent` value that gives each request its own connection. Reusing connections has three
 * risks:
 *
 * - The service could close an idle connection just as the next request is sent.
 * - A service that doesn't read a body would parse it as the next request.
 * - A service that authenticates connections (RFC 4559, 6) would mistake the next client for this
 *   one.
 */
export const OWN_CONNECTION = false;

export function forwardBody(request: IncomingMessage, out: ClientRequest): void {
  forwardUntilLast(request, out, (last) => out.end(last));
}

/**
 * Sends a body but holds back its last chunk, or its terminator if the length is unknown. Once the
 * rest is sent, calls `complete` with the held chunk, if any. Until then, the service can't act on
 * the request.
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
  // Unread upload data would block the client's connection.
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
 * A service that rejects an upload may respond and close the connection immediately. The next write
 * then fails before Node.js has read the response, which would be discarded. To keep the response,
 * we swallow that write error and drop the rest of the upload. We don't know how much the service
 * received, so a newer holder still waits until the response arrives or the connection closes.
 */
function readResponseAfterUpload(out: ClientRequest, socket: Socket): void {
  const { _write: write, _writev: writeAll } = socket;
  let hasEnded = false;
  let hasResponse = false;
  out.once('response', () => {
    hasResponse = true;
    socket.setTimeout(0);
  });
  // Undo the patch, because the connection may be reused for another request.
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
