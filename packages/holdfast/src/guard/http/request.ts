/** Reads the requests of node:http, Express, Fastify and Fetch in one way. */
import type { IncomingHttpHeaders } from 'node:http';
import { Readable } from 'node:stream';
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import { originForm } from './target.ts';

/** @beta */
export interface AnyRequest<H = IncomingHttpHeaders | Headers> {
  readonly method?: string | undefined;
  readonly headers: H;
  readonly url?: string | undefined;
  /** Routers remove their prefix from `url`. */
  readonly originalUrl?: string | undefined;
  readonly body?: unknown;
  /** The stream, in Fastify. */
  readonly raw?: unknown;
}

export function headersOf(request: AnyRequest): IncomingHttpHeaders {
  const headers = request?.headers;
  if (typeof headers !== 'object') {
    const text = 'expected a request with `headers` (with Hono, write `c.req.raw`)';
    throw invalidArgument(text);
  }
  return isFetchHeaders(headers) ? Object.fromEntries(headers) : headers;
}

/** Tests for a method instead of using `instanceof`, because frameworks have their own `Headers` classes. */
function isFetchHeaders(headers: IncomingHttpHeaders | Headers): headers is Headers {
  return typeof headers.get === 'function';
}

/** The path and the query. Errors: `invalid-argument`. */
export function readPath({ headers, url = '', originalUrl = url }: AnyRequest): string {
  const path = isFetchHeaders(headers) ? originForm(url) : originalUrl;
  if (path.startsWith('/')) return path;
  throw invalidArgument('the target of the request must be a path');
}

/** Errors: `request-too-large`; `invalid-argument` if a parser has consumed the bytes. */
export async function readContent(request: AnyRequest, bytesMax: number): Promise<Buffer> {
  const parts: Uint8Array[] = [];
  let length = 0;
  // It drops the excess instead of ending the stream, which would close the connection before the refusal.
  for await (const part of partsOf(request)) {
    length += part.length;
    if (length <= bytesMax) parts.push(part);
  }
  if (length <= bytesMax) return Buffer.concat(parts);
  throw new HoldfastError(
    'request-too-large',
    `the body has more than ${bytesMax} bytes (bodyBytesMax)`,
  );
}

function partsOf(request: AnyRequest): AsyncIterable<Uint8Array> | Uint8Array[] {
  const { body, raw = request } = request;
  if (raw instanceof Readable && !raw.readableDidRead) return raw;
  if (body instanceof ReadableStream && !body.locked) return body;
  if (body instanceof Uint8Array) return [body];
  if (typeof body === 'string') return [Buffer.from(body)];
  if (!body && !(raw instanceof Readable)) return [];
  throw invalidArgument(
    "the service has parsed the body before the guard could check its bytes: use no parser for this route, or in Fastify one with parseAs: 'buffer'",
  );
}
