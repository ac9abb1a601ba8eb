/** Serves a witness or a sequencer over HTTP or HTTPS. */
import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http';
import { createServer as createTlsServer } from 'node:https';
import type { Socket } from 'node:net';
import type { TlsOptions } from 'node:tls';
import { type Bytes, concatBytes } from 'holdfast/internal';
import type { Sequencer } from './metadata/sequencer.ts';
import {
  BODY_BYTES_MAX,
  handleRequest,
  toErrorResponse,
  type WitnessResponse,
} from './requests.ts';
import type { Witness } from './witness.ts';

const CONNECTIONS_MAX = 1_000;
const TIMES = {
  requestTimeout: 10_000,
  headersTimeout: 10_000,
  handshakeTimeout: 10_000,
  keepAliveTimeout: 60_000,
};

/** Creates the HTTP or HTTPS server for a witness. The caller has to start listening. */
export function witnessServer(witness: Witness, tls?: TlsOptions): Server {
  return textServer((asked) => handleRequest(witness, asked), tls);
}

export function sequencerServer(sequencer: Sequencer): Server {
  return textServer(({ body }) =>
    sequencer.handle(body).then((text) => ({ status: 200, text }), toErrorResponse),
  );
}

type Respond = (asked: { method: string; path: string; body: string }) => Promise<WitnessResponse>;

function textServer(respond: Respond, tls?: TlsOptions): Server {
  const handle = (request: IncomingMessage, response: ServerResponse): void => {
    serve(request, respond)
      .then(({ status, text, type = 'text/plain; charset=utf-8' }) => {
        response.writeHead(status, { 'content-type': type });
        response.end(text);
      })
      // Reading the request failed because the client disconnected.
      .catch(() => response.destroy());
  };
  const server = tls ? createTlsServer({ ...TIMES, ...tls }, handle) : createServer(TIMES, handle);
  limitConnections(server);
  return server;
}

/**
 * At the limit, closes the oldest connection to make room. If we rejected new connections instead,
 * an attacker could block holders just by keeping idle connections open.
 */
function limitConnections(server: Server): void {
  const open = new Set<Socket>();
  server.on('connection', (socket) => {
    socket.once('close', () => open.delete(socket));
    if (open.add(socket).size <= CONNECTIONS_MAX) return;
    const [oldest] = open;
    open.delete(oldest!.destroy());
  });
}

async function serve(request: IncomingMessage, handle: Respond): Promise<WitnessResponse> {
  const { method = '', url: path = '' } = request;
  const parts: Bytes[] = [];
  let length = 0;
  for await (const part of request as AsyncIterable<Buffer>) {
    length += part.length;
    // Keep reading past the limit and discard the rest. Closing during an upload would reset the
    // connection, and the client might never see our error.
    if (length <= BODY_BYTES_MAX) parts.push(part);
  }
  if (length > BODY_BYTES_MAX) return { status: 413, text: 'The request is too long.\n' };
  try {
    // Decode strictly. Otherwise, invalid UTF-8 would be replaced, and the witness would sign
    // something other than what it was sent.
    const body = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(
      concatBytes(...parts),
    );
    return await handle({ method, path, body });
  } catch {
    return { status: 400, text: 'The request is not valid UTF-8.\n' };
  }
}
