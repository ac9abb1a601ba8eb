/** The console's HTTP handler, which works with any backend. It rejects cross-site API requests. */

import type { LockClient } from '../../client/client.ts';
import { type ConsoleOptions, checkConsoleOptions } from '../../http/console-options.ts';
import { checkAccess } from '../../http/mount.ts';
import type { Handler } from '../../http/node-handler.ts';
import { type ErrorCode, HoldfastError } from '../../model/errors.ts';
import { findStores, type Stores } from '../stores.ts';
import { serveApi } from './api.ts';
import type { ConsoleSource } from './call.ts';
import { CONSOLE_HEADER } from './protocol.ts';

const ASSETS = ['index.html', 'console.js', 'console.css', 'icon.svg'];
const TYPES: Readonly<Record<string, string>> = {
  html: 'text/html',
  js: 'text/javascript',
  css: 'text/css',
  svg: 'image/svg+xml',
};

/**
 * Keeps other sites from framing the console, and keeps the console from loading anything from
 * other origins.
 */
const SECURITY_HEADERS = {
  'content-security-policy':
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; " +
    "base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
  // `no-transform` turns off compression, which would buffer streamed responses.
  'cache-control': 'no-store, no-transform',
  'referrer-policy': 'no-referrer',
  'x-content-type-options': 'nosniff',
};

const STATUSES: Partial<Record<ErrorCode, number>> = {
  'invalid-argument': 400,
  'request-too-large': 400,
  unauthenticated: 401,
  'permission-denied': 403,
  'not-found': 404,
  conflict: 409,
  internal: 500,
};

/**
 * Creates an HTTP handler that serves the web console for a lock client's namespace. Every request
 * goes to `options.path`, so you only need one route. The handler never rejects, and returns errors
 * as HTTP responses instead.
 * @beta
 */
export function consoleHandler(locks: LockClient, options: ConsoleOptions): Handler {
  const stores = findStores(locks);
  checkConsoleOptions(options);
  return serveConsole(stores, options);
}

/** Assumes that the caller has validated the options. */
export function serveConsole(stores: Stores, options: ConsoleOptions): Handler {
  const { allowActions = false, label } = options;
  const source: ConsoleSource = {
    stores,
    about: { label },
    mayChange: (request) =>
      typeof allowActions === 'function' ? allowActions(request) : allowActions,
  };
  const respond = secure(async (request) => {
    await checkAccess(request, options);
    const { pathname, search } = new URL(request.url);
    // Redirect a trailing slash instead of serving the console there, because the application's
    // login may not cover that URL.
    if (pathname === `${options.path}/`)
      return new Response(null, { status: 307, headers: { location: options.path + search } });
    if (pathname !== options.path)
      throw new HoldfastError('not-found', `The console is at ${options.path}`);
    return await routeConsole(request, source);
  });
  return async (request) => {
    const response = await respond(request);
    // This header makes the browser prompt for the secret.
    if (response.status === 401 && options.secret)
      response.headers.set('www-authenticate', 'Basic realm="Holdfast"');
    return response;
  };
}

/** Converts errors to responses and adds the security headers. */
export function secure(route: Handler): Handler {
  return async (request) => {
    const response = await route(request).catch(toProblem);
    for (const [name, value] of Object.entries(SECURITY_HEADERS)) response.headers.set(name, value);
    return response;
  };
}

export async function routeConsole(request: Request, source: ConsoleSource): Promise<Response> {
  const { api, asset = 'index.html' } = Object.fromEntries(new URL(request.url).searchParams);
  if (api !== undefined) {
    ensureSameSite(request);
    return await serveApi(api, request, source);
  }
  if (!ASSETS.includes(asset))
    throw new HoldfastError('not-found', 'The console has no such file.');
  return await serveFile(request, asset);
}

export async function serveFile({ method }: Request, file: string): Promise<Response> {
  if (method !== 'GET' && method !== 'HEAD')
    return new Response('Method Not Allowed\n', { status: 405, headers: { allow: 'GET' } });
  const { readAsset } = await import('./assets.ts');
  const type = `${TYPES[file.split('.').at(-1)!]}; charset=utf-8`;
  return new Response(await readAsset(file), { headers: { 'content-type': type } });
}

/**
 * Rejects requests that come from another site. A page on another origin can only send our custom
 * header after a CORS preflight. We also check `Sec-Fetch-Site` and `Origin`, in case the
 * application's CORS middleware allows that preflight.
 */
function ensureSameSite({ headers, url }: Request): void {
  const site = headers.get('sec-fetch-site');
  if (!headers.has(CONSOLE_HEADER) || (site ?? 'same-origin') !== 'same-origin')
    throw new HoldfastError(
      'permission-denied',
      "Only the console's own page can send this request.",
    );
  // Browsers omit Sec-Fetch-Site over plain HTTP, but every cross-origin request with our header has an Origin.
  const origin = headers.get('origin');
  if (site !== null || origin === null) return;
  const host = headers.get('host') ?? new URL(url).host;
  if (origin === `http://${host}` || origin === `https://${host}`) return;
  throw new HoldfastError(
    'permission-denied',
    "The console rejected this request because its Origin doesn't match its Host. If the console is behind a proxy, have the proxy keep the Host header, or use HTTPS.",
  );
}

/**
 * Formats an error as RFC 9457 problem details. Internal error messages are hidden because they may
 * contain local paths.
 */
function toProblem(error: unknown): Response {
  const { code, message } = HoldfastError.from(error);
  const status = STATUSES[code] ?? 503;
  const detail = code === 'internal' ? 'internal error' : message;
  const headers = { 'content-type': 'application/problem+json' };
  return Response.json({ type: `urn:holdfast:${code}`, status, detail }, { status, headers });
}
