/**
 * A reverse proxy that guards a service which cannot be changed. Requests and answers are streamed.
 *
 * A guarded request can be cut off until the service has received all of it. After that the service may act on it at
 * any time, so a newer token waits until it has answered or closed the connection, even if the client disconnects or
 * does not read the answer. If the network fails, the proxy sees neither an answer nor a close, and newer tokens are
 * kept out for `serviceTimeout`. An answer may be endless, so it is cut off within `abortTimeout` after an abort or after its
 * client has disconnected.
 */
import {
  Agent,
  type ClientRequest,
  createServer,
  request as httpRequest,
  type IncomingMessage,
  type Server,
  type ServerResponse,
} from 'node:http';
import { Agent as HttpsAgent, request as httpsRequest } from 'node:https';
import { isIP } from 'node:net';
import { EMPTY } from '../../base/bytes.ts';
import { sleep, waitAtMost } from '../../base/clock.ts';
import { type Duration, parseDuration } from '../../model/duration.ts';
import type { Token } from '../../model/token.ts';
import {
  type Acceptance,
  TURNSTILE_OPTIONS,
  Turnstile,
  type TurnstileOptions,
} from '../gate/turnstile.ts';
import { checkGuardOptions } from '../grants/guard-options.ts';
import { FileMarks } from '../marks/mark-store.ts';
import { cutOffWhenStalled, respond, waitForPipeline } from './connection.ts';
import { acceptRequest } from './guard.ts';
import {
  addClientAddress,
  endToEndHeaders,
  type ForwardedRequest,
  forwardedRequest,
  toHeaderList,
} from './headers.ts';
import { problemOf, rejection } from './problems.ts';
import { type HttpRoute, RouteTable } from './routes.ts';
import { originForm, pathAsSent, serviceAddress } from './target.ts';
import { FENCED_HEADER, HOLDER_HEADER, TOKEN_HEADER } from './tokens.ts';
import { connected, forwardUntilLast, OWN_CONNECTION } from './upload.ts';

const HEADERS_MS = 60_000;
/** Shorter than the time after which common servers close an idle connection. */
const REUSED = { keepAlive: true, timeout: 1_000 };

/** @beta */
export interface GuardProxyOptions extends TurnstileOptions, ForwardOptions {
  /** The directory of the marks. */
  readonly marks: string | URL;
  /** How long `close` waits for clients before it disconnects them. @default '10s' */
  readonly grace?: Duration | undefined;
}

/** @beta */
export interface GuardProxy extends AsyncDisposable {
  /** Call its `listen`. */
  readonly server: Server;
  /** Resolves when the service has ended all guarded requests. Await it before the process ends. */
  close(): Promise<void>;
}

/** @beta */
export interface ForwardOptions {
  /** The first route that matches decides. */
  readonly routes?: readonly HttpRoute[] | undefined;
  /**
   * The resource of unsafe requests without a route. By default such requests are refused if any route guards by path.
   * Otherwise the default is `http`.
   */
  readonly resource?: string | undefined;
  /**
   * All requests come through another proxy, which tells the client's address in `X-Forwarded-For` and similar headers.
   * Otherwise the proxy removes these headers, because a client could invent them. @default false
   */
  readonly behindProxy?: boolean | undefined;
  /**
   * If the network fails during a request, newer tokens are kept out for this long, because the service may still work
   * on it. While the connection is alive, the proxy waits for the answer without a limit. @default '5m'
   */
  readonly serviceTimeout?: Duration | undefined;
  /**
   * Keeps connections to the service open, which is faster. The service must consume each request's body, or it takes
   * a body for an unguarded request. It must not authenticate connections (NTLM). @default false
   */
  readonly reuseConnections?: boolean | undefined;
}

/** Without TCP keep-alive, the connection of a vanished client would stay open as long as its answer sends nothing. */
const KEEP_ALIVE = { keepAlive: true, keepAliveInitialDelay: 60_000 };

/**
 * `upstream` is the service itself, without a path: `http://127.0.0.1:4873`. A gateway between the proxy and the service
 * may answer while the service still works, and the next holder would be let in too early.
 * @beta
 */
export async function guardProxy(
  upstream: string,
  options: GuardProxyOptions,
): Promise<GuardProxy> {
  checkGuardOptions(options, {
    ...TURNSTILE_OPTIONS,
    marks: true,
    grace: true,
    routes: true,
    resource: 'string',
    behindProxy: 'boolean',
    serviceTimeout: true,
    reuseConnections: 'boolean',
  });
  const graceMs = parseDuration(options.grace ?? '10s', 'grace');
  const turnstile = new Turnstile(FileMarks.open(options.marks, options), options);
  const server = proxyServer(turnstile, { ...options, upstream });
  const close = async (): Promise<void> => {
    const closed = new Promise((resolve) => server.close(resolve));
    // An event stream does not end by itself.
    await waitAtMost(turnstile.verifier.clock, graceMs, closed);
    server.closeAllConnections();
    await turnstile.close();
  };
  return { server, close, [Symbol.asyncDispose]: close };
}

export function proxyServer(
  turnstile: Turnstile,
  options: ForwardOptions & { readonly upstream: string },
): Server {
  const upstream = serviceAddress(options.upstream);
  const Pool = upstream.protocol === 'https:' ? HttpsAgent : Agent;
  const service: Service = {
    turnstile,
    upstream,
    routes: new RouteTable(options.routes ?? [], options.resource),
    behindProxy: options.behindProxy ?? false,
    serviceMsMax: parseDuration(options.serviceTimeout ?? '5m', 'serviceTimeout'),
    agent: options.reuseConnections ? new Pool(REUSED) : OWN_CONNECTION,
  };
  // An upload may take as long as it needs. It is aborted if it keeps a newer token waiting.
  const times = { headersTimeout: HEADERS_MS, requestTimeout: 0 };
  const onRequest = (request: IncomingMessage, response: ServerResponse): void => {
    void serve(service, request, response);
  };
  // By default Node.js itself refuses requests without `Host` or with an unknown `Expect`. Any number of these refusals
  // could queue behind an earlier answer, so the proxy handles such requests.
  const server = createServer({ ...times, ...KEEP_ALIVE, requireHostHeader: false }, onRequest);
  return server.on('checkExpectation', onRequest);
}

interface Service {
  readonly turnstile: Turnstile;
  readonly agent: Agent | false;
  readonly upstream: URL;
  readonly routes: RouteTable;
  readonly behindProxy: boolean;
  readonly serviceMsMax: number;
}

async function serve(
  service: Service,
  request: IncomingMessage,
  response: ServerResponse,
): Promise<void> {
  request.on('error', () => {});
  response.on('error', () => {});
  if (!(await waitForPipeline(response))) return;
  const { turnstile, serviceMsMax } = service;
  let acceptance: Acceptance | undefined;
  try {
    if (isUpgrade(request)) return respond(request, response, NOT_IMPLEMENTED);
    const parts = reporting(service, request, () => forwardedRequest(request));
    acceptance = await accept(service, request);
    // The client may have disconnected while it waited. Then nothing is forwarded.
    if (request.destroyed) return;
    const out = openRequest(service, request, parts);
    if (acceptance) keepAlive(out, serviceMsMax);
    const limit = acceptance && { token: acceptance.token, signal: acceptance.signal, turnstile };
    const isLost = await exchange(out, request, response, parts.hasBody, limit);
    if (acceptance && isLost) await sleep(turnstile.verifier.clock, serviceMsMax);
  } catch (error) {
    // The service has received nothing.
    respond(request, response, rejection(error).problem);
  } finally {
    acceptance?.leave();
  }
}

/** A request that needs no grant is fenced all the same if it has one: a write may depend on its answer. */
function accept(service: Service, request: IncomingMessage): Promise<Acceptance> | undefined {
  const { turnstile, routes } = service;
  const target = reporting(service, request, () => routes.find(request));
  if (target) return acceptRequest(turnstile, request, target);
  const grant = request.headers[TOKEN_HEADER];
  if (!grant) return undefined;
  if (!/^\d+$/.test(`${grant}`)) return turnstile.enterLocks(grant);
  // A bare number does not name its lock.
  const resource = reporting(service, request, () => routes.resourceAt(request.url ?? '/'));
  return acceptRequest(turnstile, request, { resource });
}

/** Reports a refusal under the path, because the resource is not known yet. */
function reporting<T>({ turnstile }: Service, { url = '/' }: IncomingMessage, check: () => T): T {
  return turnstile.verifier.reporting(pathAsSent(url), check);
}

/** Ends a guarded request that keeps newer ones out. */
interface Limit {
  readonly token: Token;
  readonly signal: AbortSignal;
  /** Limits how long an answer may continue after the abort, or without its client. */
  readonly turnstile: Turnstile;
}

const NOT_IMPLEMENTED = { status: 501, headers: { connection: 'close' }, body: '' };

/**
 * Upgrades are refused like other requests, in pipeline order: an `upgrade` listener would get the connection while an
 * earlier request still needs it. An offer of HTTP/2 (`h2c`) is ignored instead. Java's HTTP client makes one by
 * default, and goes on with HTTP/1.1.
 */
function isUpgrade({ headers: { upgrade = 'h2c', connection = '' } }: IncomingMessage): boolean {
  return upgrade.toLowerCase() !== 'h2c' && /\bupgrade\b/i.test(connection);
}

/**
 * Enables TCP keep-alive, to notice that the machine of the service has restarted or is gone. With the settings of
 * Node.js, the system gives up 10 s after the first probe. So probing starts late: most connections then outlast a
 * network failure, and their requests end as usual.
 */
function keepAlive(out: ClientRequest, serviceMsMax: number): void {
  // Linux ignores times below 1 s and above 9 hours.
  const silentMs = Math.min(Math.max(serviceMsMax, 1_000), 3_600_000);
  out.once('socket', (socket) => socket.setKeepAlive(true, silentMs));
}

/** Whether an open connection failed without a reset from the service, which may then not know of the failure. */
function hasNetworkFailed({ syscall, code }: NodeJS.ErrnoException): boolean {
  const isOpen = syscall === 'read' || syscall === 'write';
  return isOpen && code !== 'ECONNRESET' && code !== 'EPIPE';
}

/**
 * Forwards a request and its answer. Resolves when the service has ended the answer, or was cut off. The result is true if the
 * service may still work on the request, because the network has failed.
 */
function exchange(
  out: ClientRequest,
  request: IncomingMessage,
  response: ServerResponse,
  hasBody: boolean,
  limit: Limit | undefined,
): Promise<boolean> {
  let hasResponse = false;
  let isLost = false;
  /**
   * Whether the service may have the whole request. Stream events come too late for this: over TLS, the service can
   * read a write before Node.js reports it as finished.
   */
  let isSent = false;
  let cancelTimer: (() => void) | undefined;
  const cut = (): void => {
    if (!limit || !isSent) out.destroy();
    else if (hasResponse && !out.closed)
      cancelTimer ??= limit.turnstile.scheduleCutOff(() => out.destroy());
  };
  if (limit) {
    limit.signal.addEventListener('abort', cut, { once: true });
    if (limit.signal.aborted) cut();
    cutOffWhenStalled(request, response, limit.signal);
  }
  request.once('close', () => {
    if (!request.complete) cut();
  });
  response.once('close', cut);

  onResponse(
    out,
    (incoming) => {
      hasResponse = true;
      if (response.destroyed || limit?.signal.aborted) cut();
      relay(incoming, response, limit?.token);
    },
    (error) => {
      isLost = !hasResponse && isSent && hasNetworkFailed(error);
      fail(request, response, limit?.signal, error);
    },
  );
  const connecting = connected(out);
  const complete = async (last?: Uint8Array): Promise<void> => {
    await connecting;
    if (out.destroyed) return;
    isSent = true;
    out.end(last);
  };
  if (hasBody) forwardUntilLast(request, out, complete);
  else void complete();
  return new Promise((resolve) => {
    // After the last byte of the answer, or when the connection is gone.
    out.once('close', () => {
      cancelTimer?.();
      resolve(isLost);
    });
  });
}

function openRequest(
  { upstream, behindProxy, agent }: Service,
  request: IncomingMessage,
  { headers }: ForwardedRequest,
): ClientRequest {
  for (const name of [TOKEN_HEADER, HOLDER_HEADER]) delete headers[name];
  addClientAddress(headers, request.socket, behindProxy);
  const send = upstream.protocol === 'https:' ? httpsRequest : httpRequest;
  const host = upstream.hostname.replace(/^\[|\]$/g, '');
  return send({
    protocol: upstream.protocol,
    host,
    port: upstream.port,
    // Otherwise Node.js expects the certificate of the name in `Host`, which is the client's name for the proxy.
    servername: isIP(host) ? '' : host,
    agent,
    method: request.method,
    path: originForm(request.url ?? '/'),
    headers: toHeaderList({ host: upstream.host, ...headers }),
  });
}

/**
 * Calls `relay` with the answer to a forwarded request, or `fail` if there is no valid one. An answer with invalid
 * headers makes `relay` throw. In an event handler that would end the process, so it is reported to `fail`, too.
 */
export function onResponse(
  out: ClientRequest,
  relay: (incoming: IncomingMessage) => void,
  fail: (error: Error) => void,
): void {
  let upstreamResponse: IncomingMessage | undefined;
  out.once('response', (incoming) => {
    upstreamResponse = incoming;
    try {
      relay(incoming);
    } catch (error) {
      incoming.destroy();
      fail(error as Error);
    }
  });
  // The proxy never asks for an upgrade. Without this listener the request would end without an error.
  out.once('upgrade', (_incoming, socket) => {
    socket.destroy();
    fail(new Error('it switched to another protocol'));
  });
  // Stray bytes after a complete answer do not concern the client.
  out.on('error', (error) => upstreamResponse?.complete || fail(error));
}

function relay(incoming: IncomingMessage, response: ServerResponse, token?: Token): void {
  incoming.on('error', () => response.destroy());
  if (response.destroyed) {
    // The client has disconnected, but the proxy still waits for the end of the answer.
    incoming.resume();
    return;
  }
  const headers = endToEndHeaders(incoming);
  if (token) headers[FENCED_HEADER] = `${token}`;
  response.writeHead(incoming.statusCode ?? 502, toHeaderList(headers));
  response.once('close', () => {
    incoming.unpipe(response);
    incoming.resume();
  });
  incoming.pipe(response);
  // Sends the headers together with the first data if there is any. An event stream may begin much later.
  // `flushHeaders` would encode their bytes as UTF-8 a second time.
  setImmediate(() => response.writableEnded || response.write(EMPTY));
}

function fail(
  request: IncomingMessage,
  response: ServerResponse,
  signal: AbortSignal | undefined,
  error: Error,
): void {
  if (response.destroyed) return;
  if (response.headersSent) {
    response.destroy();
    return;
  }
  const problem = signal?.aborted ? problemOf(signal.reason) : undefined;
  const detail = `the service did not answer: ${error.message}`;
  const document = { type: 'about:blank', title: 'Bad Gateway', status: 502, detail };
  const body = JSON.stringify({ ...document, outcome: 'unknown' });
  const headers = { 'content-type': 'application/problem+json' };
  respond(request, response, problem ?? { status: 502, headers, body });
}
