/** Adapts a handler of web requests to `node:http`, and so to Express and Fastify. */

import type { IncomingMessage, ServerResponse } from 'node:http';
import { Readable } from 'node:stream';
import { pipeline } from 'node:stream/promises';
import type { ReadableStream as NodeStream } from 'node:stream/web';
import { isPlainPath } from './mount.ts';

/** @beta */
export type Handler = (request: Request) => Promise<Response>;

/** `body` is set by a framework that has already read the stream. Express keeps the whole path in `originalUrl`. @beta */
export type NodeHandler = (
  request: IncomingMessage & { body?: unknown; originalUrl?: string },
  response: ServerResponse,
) => Promise<void>;

/** The result never rejects. The signal of a request aborts if its caller leaves before the answer is complete. @beta */
export function toNodeHandler(handler: Handler): NodeHandler {
  return async (incoming, outgoing) => {
    const left = new AbortController();
    if (outgoing.destroyed) return;
    let request: Request | undefined;
    // The listener also keeps the request alive, without which its signal would not follow ours.
    outgoing.once('close', () => request && !outgoing.writableFinished && left.abort());
    try {
      request = toRequest(incoming, left.signal);
      const { status, headers, body } = await handler(request);
      // The unread rest of a body would block the next request.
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
  // The application has checked the path as it was sent, so the handler must not see a different one.
  if (!isPlainPath(url.split('?')[0]!)) throw new Error('a URL would change this path');
  const headers = Object.entries(incoming.headers).filter(([name]) => !name.startsWith(':')) as [
    string,
    string,
  ][];
  const body = method === 'GET' || method === 'HEAD' ? null : readBody(incoming);
  // Only the origin, so that a forged host cannot change the path that the application has checked.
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
