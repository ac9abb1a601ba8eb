/** Adapts a web-standard handler to `node:http`, which also covers Express and Fastify. */

import type { IncomingMessage, ServerResponse } from 'node:http';
import { Readable } from 'node:stream';
import { pipeline } from 'node:stream/promises';
import type { ReadableStream as NodeStream } from 'node:stream/web';
import { isPlainPath } from './mount.ts';

/** @beta */
export type Handler = (request: Request) => Promise<Response>;

/**
 * A `node:http` request listener. It uses `body` if a framework has already read the stream, and
 * Express's `originalUrl` for the full path.
 * @beta
 */
export type NodeHandler = (
  request: IncomingMessage & { body?: unknown; originalUrl?: string },
  response: ServerResponse,
) => Promise<void>;

/**
 * Wraps a handler so that you can mount it in `node:http`, Express, or Fastify. The returned
 * function never rejects. A request's signal aborts if the client disconnects before the response
 * is complete.
 * @beta
 */
export function toNodeHandler(handler: Handler): NodeHandler {
  return async (incoming, outgoing) => {
    const left = new AbortController();
    if (outgoing.destroyed) return;
    let request: Request | undefined;
    // This listener also keeps the request from being garbage collected, which would disconnect its
    // signal from ours.
    outgoing.once('close', () => request && !outgoing.writableFinished && left.abort());
    try {
      request = toRequest(incoming, left.signal);
      const { status, headers, body } = await handler(request);
      // Unread body data would block the next request on this connection.
      if (request.bodyUsed && !incoming.complete) outgoing.shouldKeepAlive = false;
      outgoing.writeHead(status, Object.fromEntries(headers));
      await pipeline(body ? Readable.fromWeb(body as NodeStream) : [], outgoing);
    } catch {
      if (outgoing.headersSent) outgoing.destroy();
      else outgoing.writeHead(request ? 500 : 400).end();
    }
  };
}

function toRequest(incoming: Parameters<NodeHandler>[0], signal: AbortSignal): Request {
  const { method = 'GET', originalUrl: url = incoming.url ?? '' } = incoming;
  // The application authorized the path as it was sent, so the handler must not see a different
  // one.
  if (!isPlainPath(url.split('?')[0]!)) throw new Error('a URL would change this path');
  const headers = Object.entries(incoming.headers).filter(([name]) => !name.startsWith(':')) as [
    string,
    string,
  ][];
  const body = method === 'GET' || method === 'HEAD' ? null : readBody(incoming);
  // Use only the origin, so that a forged `Host` can't change the path that the application
  // authorized.
  const { origin } = new URL(`http://${incoming.headers.host ?? 'localhost'}`);
  return new Request(origin + url, {
    method,
    headers,
    signal,
    body,
    duplex: 'half',
  } as RequestInit);
}

async function* readBody(incoming: Parameters<NodeHandler>[0]): AsyncGenerator<Uint8Array> {
  const { body = '', readableEnded } = incoming;
  if (!readableEnded) yield* incoming.iterator({ destroyOnReturn: false });
  else if (body instanceof Uint8Array) yield body;
  else if (body !== '') yield Buffer.from(typeof body === 'string' ? body : JSON.stringify(body));
}
