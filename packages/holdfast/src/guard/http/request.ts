/** A common way to read node:http, Express, Fastify, and Fetch requests. */
import type { IncomingHttpHeaders } from 'node:http';
import { Readable } from 'node:stream';
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import { originForm } from './target.ts';

/** @beta */
export interface AnyRequest<H = IncomingHttpHeaders | Headers> {
  readonly method?: string | undefined;
  readonly headers: H;
  readonly url?: string | undefined;
  /** The full URL, because routers strip their prefix from `url`. */
  readonly originalUrl?: string | undefined;
  readonly body?: unknown;
  /** The underlying stream in Fastify. */
  readonly raw?: unknown;
}

export function headersOf(request: AnyRequest): IncomingHttpHeaders {
  const headers = request?.headers;
  if (typeof headers !== 'object') {
    const text = "Expected a request with `headers`. If you're using Hono, pass `c.req.raw`.";
    throw invalidArgument(text);
  }
  return isFetchHeaders(headers) ? Object.fromEntries(headers) : headers;
}

/** Tests for a method instead of using `instanceof`, because frameworks have their own `Headers` classes. */
function isFetchHeaders(headers: IncomingHttpHeaders | Headers): headers is Headers {
  return typeof headers.get === 'function';
}

/**
 * Returns the path and query string. Throws `invalid-argument` if the request target isn't a path.
 */
export function readPath({ headers, url = '', originalUrl = url }: AnyRequest): string {
  const path = isFetchHeaders(headers) ? originForm(url) : originalUrl;
  if (path.startsWith('/')) return path;
  throw invalidArgument('The request target must be a path.');
}

/**
 * Reads the raw body. Throws `request-too-large` if it exceeds `bytesMax`, and `invalid-argument`
 * if a parser has already consumed it.
 */
export async function readContent(request: AnyRequest, bytesMax: number): Promise<Buffer> {
  const parts: Uint8Array[] = [];
  let length = 0;
  // Discard the excess instead of destroying the stream, which would close the connection before we
  // can send the rejection.
  for await (const part of partsOf(request)) {
    length += part.length;
    if (length <= bytesMax) parts.push(part);
  }
  if (length <= bytesMax) return Buffer.concat(parts);
  throw new HoldfastError(
    'request-too-large',
    `The request body is larger than \`bodyBytesMax\` (${bytesMax} bytes).`,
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
    "The service parsed the body before the guard could verify its bytes. Turn off body parsing for this route, or in Fastify, use a parser with `parseAs: 'buffer'`.",
  );
}
