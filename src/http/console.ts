/**
 * The console for any engine, as a function from a request to its response. It refuses the requests of other sites. The
 * caller decides who may use it, and checks the host name.
 */
import { type ErrorCode, HoldfastError } from '../model/errors.ts';
import { type ConsoleSource, serveApi } from './console-api.ts';
import { serveFile } from './console-files.ts';
import { CONSOLE_HEADER } from './console-protocol.ts';

export interface ConsoleOptions extends ConsoleSource {
  /** Where the console is, with a slash at both ends. */
  readonly path: string;
}

export type Handler = (request: Request) => Promise<Response>;

/** Other sites cannot frame the console, and it loads nothing from other origins. */
const SECURITY_HEADERS = {
  'content-security-policy':
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; " +
    "base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
  'cache-control': 'no-store',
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

/** The handler never rejects. */
export function consoleHandler(options: ConsoleOptions): Handler {
  return async (request) => {
    const response = await route(request, options).catch(toProblem);
    for (const [name, value] of Object.entries(SECURITY_HEADERS)) response.headers.set(name, value);
    return response;
  };
}

async function route(request: Request, options: ConsoleOptions): Promise<Response> {
  const { pathname } = new URL(request.url);
  const location = `${pathname}/`;
  if (location === options.path || location === `${options.path}lab/`) {
    return new Response(`this page is at ${location}\n`, { status: 302, headers: { location } });
  }
  if (!pathname.startsWith(options.path))
    throw new HoldfastError('not-found', `the console is at ${options.path}`);
  const path = pathname.slice(options.path.length);
  if (path.startsWith('api/')) {
    refuseOtherSites(request);
    return await serveApi(path.slice('api/'.length), request, options);
  }
  if (request.method === 'GET' || request.method === 'HEAD') return await serveFile(path);
  return new Response('Method Not Allowed\n', { status: 405, headers: { allow: 'GET' } });
}

/** The second check holds even if a proxy in front allows every preflight. */
function refuseOtherSites({ headers }: Request): void {
  if (
    headers.has(CONSOLE_HEADER) &&
    (headers.get('sec-fetch-site') ?? 'same-origin') === 'same-origin'
  )
    return;
  throw new HoldfastError('permission-denied', "only the console's own page may send this request");
}

/** Problem details, as in RFC 9457. The text of an internal error may contain paths of this machine. */
function toProblem(error: unknown): Response {
  const { code, message } = HoldfastError.from(error);
  const status = STATUSES[code] ?? 503;
  const detail = code === 'internal' ? 'internal error' : message;
  const headers = { 'content-type': 'application/problem+json' };
  return Response.json({ type: `urn:holdfast:${code}`, status, detail }, { status, headers });
}
