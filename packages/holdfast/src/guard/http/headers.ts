/**
 * Selects the headers that a proxy forwards.
 *
 * The proxy determines the length of a body itself. If a client could remove `Content-Length` by naming it in
 * `Connection`, the service would read the body as a second request (request smuggling).
 */
import type { IncomingMessage } from 'node:http';
import type { Socket } from 'node:net';
import { invalidArgument } from '../../model/errors.ts';

export type Headers = Record<string, string | string[]>;

/** Hop-by-hop headers, which aren't forwarded (RFC 9110, 7.6.1). */
const HOP_BY_HOP = new Set([
  'connection',
  // The proxy handles `Expect` itself.
  'expect',
  'http2-settings',
  'keep-alive',
  'proxy-authenticate',
  'proxy-authorization',
  'proxy-connection',
  'te',
  'trailer',
  'transfer-encoding',
  'upgrade',
]);

/**
 * Some servers, frameworks, and middleware let these headers override the method or part of the
 * path, after the guard has already based its decision on them.
 */
const OVERRIDES = new Set([
  'x-forwarded-context',
  'x-forwarded-method',
  'x-forwarded-path',
  'x-forwarded-prefix',
  'x-forwarded-uri',
  'x-http-method',
  'x-http-method-override',
  'x-method-override',
  'x-original-method',
  'x-original-uri',
  'x-original-url',
  'x-proxycontextpath',
  'x-rewrite-url',
  'x-script-name',
]);

/**
 * CGI-style servers turn headers into variables, so they treat `X_Original_URL` as
 * `X-Original-URL`. Gunicorn even reads `SCRIPT_NAME` and `PATH_INFO` from headers with those
 * names. Like nginx, the proxy drops any header with an unusual name.
 */
const PLAIN_NAME = /^[a-z0-9-]+$/;

/** `Connection` can't remove these headers, because a message can't be parsed without them. */
const ESSENTIAL = new Set(['content-length', 'host']);

const HOST = /([\w.-]+|\[[\da-f:.]+\])(:\d*)?/.source;

/**
 * Many services build the URL by prepending these headers to the path, and then route on the
 * result. Without validation, `Host: a/orders/42?` would replace the path that the guard checked.
 */
const ORIGIN_HEADERS = {
  host: new RegExp(`^${HOST}$`, 'i'),
  'x-forwarded-host': new RegExp(`^${HOST}(, *${HOST})*$`, 'i'),
  'x-forwarded-port': /^\d+(, *\d+)*$/,
  'x-forwarded-proto': /^[a-z]+(, *[a-z]+)*$/i,
  forwarded: /^[^/\\?#]*$/,
};

/** Methods that are read-only by definition (RFC 9110, 9.2.1). */
export const SAFE_METHODS: readonly string[] = ['GET', 'HEAD', 'OPTIONS', 'TRACE'];

export interface ForwardedRequest {
  readonly headers: Headers;
  /** If false, nothing may follow the headers of the forwarded request. */
  readonly hasBody: boolean;
}

export function endToEndHeaders({ headers }: IncomingMessage): Headers {
  const named = (headers.connection ?? '').split(',').map((name) => name.trim().toLowerCase());
  const kept: Headers = {};
  for (const name of Object.keys(headers)) {
    const isDropped = HOP_BY_HOP.has(name) || (named.includes(name) && !ESSENTIAL.has(name));
    const value = headers[name];
    if (value !== undefined && !isDropped) kept[name] = value;
  }
  return kept;
}

/** Returns the method override headers, which `forwardedRequest` drops. */
export function methodOverrides(request: IncomingMessage): Headers {
  const all = Object.entries(endToEndHeaders(request));
  return Object.fromEntries(all.filter(([name]) => /^x-(http-)?method/.test(name)));
}

/** Node.js drops any headers beyond this count, which could hide the one that announces a body. */
const HEADERS_MAX = 1_000;

/** Throws `invalid-argument` if the request can't be forwarded safely. */
export function forwardedRequest(request: IncomingMessage): ForwardedRequest {
  if (request.rawHeaders.length >= 2 * HEADERS_MAX) {
    throw invalidArgument(`The request has too many headers (${HEADERS_MAX} or more).`);
  }
  const headers = endToEndHeaders(request);
  for (const name of Object.keys(headers)) {
    if (OVERRIDES.has(name) || !PLAIN_NAME.test(name)) delete headers[name];
  }
  const { method = '', headers: received, httpVersion } = request;
  if (httpVersion === '1.1' && received.host === undefined) {
    throw invalidArgument('The `Host` header is missing.');
  }
  checkOrigin(headers);
  const coding = received['transfer-encoding'];
  const hasBody = coding !== undefined || Number(received['content-length'] ?? 0) > 0;
  if (hasBody && SAFE_METHODS.includes(method)) {
    const text = `${method} requests with a body aren't forwarded, because many services don't read the body. Send a POST instead.`;
    throw invalidArgument(text);
  }
  if (coding === undefined) {
    // Without a length, Node.js would send an empty chunked body, which some services don't read.
    if (!SAFE_METHODS.includes(method)) headers['content-length'] ??= '0';
    return { headers, hasBody };
  }
  if (coding.trim().toLowerCase() !== 'chunked') {
    const text = `The transfer encoding ${JSON.stringify(coding)} isn't supported. Use "chunked".`;
    throw invalidArgument(text);
  }
  // The length is unknown, so the body is forwarded in chunks.
  delete headers['content-length'];
  return { headers: { ...headers, 'transfer-encoding': 'chunked' }, hasBody };
}

function checkOrigin(headers: Headers): void {
  for (const [name, pattern] of Object.entries(ORIGIN_HEADERS)) {
    const value = headers[name];
    if (value === undefined || pattern.test(String(value))) continue;
    throw invalidArgument(`The \`${name}\` header is invalid.`);
  }
}

/**
 * Returns the headers as a flat list, which Node.js sends unchanged. Once Node.js knows a body's
 * length, it reads `Content-Disposition` as UTF-8 and writes it as Latin-1. That turns some
 * characters into line breaks, which a client could use to smuggle in a request. A list is encoded
 * immediately and in order, so putting `Content-Length` last avoids the problem.
 */
export function toHeaderList(headers: Headers): string[] {
  const list: string[] = [];
  for (const name of Object.keys(headers)) {
    if (name === 'content-length') continue;
    const values = headers[name]!;
    if (typeof values === 'string') list.push(name, values);
    else for (const value of values) list.push(name, value);
  }
  if (headers['content-length']) list.push('content-length', `${headers['content-length']}`);
  return list;
}

/**
 * Headers that proxies add to describe the client. Services that trust their proxy read the
 * client's address from them.
 */
const ABOUT_CLIENT =
  /^(forwarded|x-forwarded-.*|x-real-ip|(x-client|true-client|cf-connecting|x-cluster-client)-ip)$/;

/**
 * Adds the client's address. Existing client headers are only kept with `behindProxy`, because a
 * client could forge them.
 */
export function addClientAddress(
  headers: Headers,
  { remoteAddress }: Socket,
  behindProxy: boolean,
): void {
  if (!behindProxy) {
    for (const name of Object.keys(headers)) if (ABOUT_CLIENT.test(name)) delete headers[name];
  }
  // A client on a local socket has no address.
  const address = remoteAddress?.replace(/^::ffff:/, '');
  const addresses = [headers['x-forwarded-for'], address].filter(Boolean);
  if (addresses.length > 0) headers['x-forwarded-for'] = addresses.join(', ');
}
