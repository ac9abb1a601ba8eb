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

/** Headers for one connection only, which are not forwarded (RFC 9110, 7.6.1). */
const HOP_BY_HOP = new Set([
  'connection',
  // The proxy answers it itself.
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
 * Some servers, frameworks and their usual middleware let these headers replace the method or a part of the path, on which
 * the guard has already decided.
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
 * Servers that follow CGI make variables of headers, and read `X_Original_URL` as `X-Original-URL`. Gunicorn even takes
 * `SCRIPT_NAME` and `PATH_INFO` from the header of this name. Like nginx, the proxy drops all unusual names.
 */
const USUAL_NAME = /^[a-z0-9-]+$/;

/** `Connection` cannot remove these headers, because a message cannot be read without them. */
const ESSENTIAL = new Set(['content-length', 'host']);

const HOST = /([\w.-]+|\[[\da-f:.]+\])(:\d*)?/.source;

/**
 * Many services put these headers before the path to get the URL, and route by the result. So `Host: a/orders/42?` would
 * replace the path on which the guard has decided.
 */
const ORIGIN_HEADERS = {
  host: new RegExp(`^${HOST}$`, 'i'),
  'x-forwarded-host': new RegExp(`^${HOST}(, *${HOST})*$`, 'i'),
  'x-forwarded-port': /^\d+(, *\d+)*$/,
  'x-forwarded-proto': /^[a-z]+(, *[a-z]+)*$/i,
  forwarded: /^[^/\\?#]*$/,
};

/** Methods that by definition change nothing (RFC 9110, 9.2.1). */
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

/** The headers that replace the method, which `forwardedRequest` drops. */
export function methodOverrides(request: IncomingMessage): Headers {
  const all = Object.entries(endToEndHeaders(request));
  return Object.fromEntries(all.filter(([name]) => /^x-(http-)?method/.test(name)));
}

/** Node.js drops the headers beyond this count, and one of them may say that the request has a body. */
const HEADERS_MAX = 1_000;

/** Errors: `invalid-argument`. */
export function forwardedRequest(request: IncomingMessage): ForwardedRequest {
  if (request.rawHeaders.length >= 2 * HEADERS_MAX) {
    throw invalidArgument(`the request has ${HEADERS_MAX} headers or more`);
  }
  const headers = endToEndHeaders(request);
  for (const name of Object.keys(headers)) {
    if (OVERRIDES.has(name) || !USUAL_NAME.test(name)) delete headers[name];
  }
  const { method = '', headers: received, httpVersion } = request;
  if (httpVersion === '1.1' && received.host === undefined) {
    throw invalidArgument('the header `Host` is missing');
  }
  checkOrigin(headers);
  const coding = received['transfer-encoding'];
  const hasBody = coding !== undefined || Number(received['content-length'] ?? 0) > 0;
  if (hasBody && SAFE_METHODS.includes(method)) {
    const text = `a ${method} with a body is not forwarded, because many services do not read it: send a POST`;
    throw invalidArgument(text);
  }
  if (coding === undefined) {
    // Otherwise Node.js would send an empty body in chunks, which not all services read.
    if (!SAFE_METHODS.includes(method)) headers['content-length'] ??= '0';
    return { headers, hasBody };
  }
  if (coding.trim().toLowerCase() !== 'chunked') {
    const text = `the transfer coding ${JSON.stringify(coding)} is not supported: send "chunked"`;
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
    throw invalidArgument(`the header \`${name}\` is not valid`);
  }
}

/**
 * Returns the headers as a flat list, which Node.js sends unchanged. Once Node.js knows the length of a body, it reads
 * `Content-Disposition` as UTF-8 and writes it as Latin-1. That turns some letters into line breaks, with which a
 * client could add a request. A list is encoded immediately and in order, so `Content-Length` comes last.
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

/** Headers that proxies add about the client. Services that trust their proxy take the address of the client from them. */
const ABOUT_CLIENT =
  /^(forwarded|x-forwarded-.*|x-real-ip|(x-client|true-client|cf-connecting|x-cluster-client)-ip)$/;

/**
 * Adds the address of the client. Existing headers about the client are kept only with `behindProxy`, because a client
 * could invent them.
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
