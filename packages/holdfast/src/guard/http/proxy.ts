/**
 * A reverse proxy that guards a service you can't modify. Requests and responses are streamed.
 *
 * A guarded request can be cut off until the service has received all of it. After that, the
 * service could act on it at any time, so a newer holder has to wait until the service responds or
 * closes the connection. That's true even if the client disconnects or doesn't read the response.
 * If the network fails, the proxy sees neither a response nor a close, so it blocks newer holders
 * for `serviceTimeout`.
 *
 * A response can stream forever, so it's cut off within `abortTimeout` once the request is aborted
 * or its client disconnects.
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
/** Settings for reused connections. We close an idle one sooner than common servers would. */
const REUSED = { keepAlive: true, timeout: 1_000 };

/** @beta */
export interface GuardProxyOptions extends TurnstileOptions, ForwardOptions {
  /** The directory where the guard stores its high-water marks. */
  readonly marks: string | URL;
  /** How long `close` waits for clients before it disconnects them. @default '10s' */
  readonly grace?: Duration | undefined;
}

/** @beta */
export interface GuardProxy extends AsyncDisposable {
  /** The proxy's HTTP server. Call its `listen` method to start accepting requests. */
  readonly server: Server;
  /**
   * Closes the proxy, and resolves once the service has finished all guarded requests. Await this
   * before the process exits.
   */
  close(): Promise<void>;
}

/** @beta */
export interface ForwardOptions {
  /** Maps requests to resources. The first matching route wins. */
  readonly routes?: readonly HttpRoute[] | undefined;
  /**
   * The resource for requests that don't match a route and use an unsafe method, such as POST.
   * Defaults to `http`, unless a route guards by path, in which case those requests are rejected.
   */
  readonly resource?: string | undefined;
  /**
   * Set this if all requests come through another proxy that reports the client's address in
   * `X-Forwarded-For` and similar headers. Otherwise, those headers are removed, because a client
   * could forge them.
   * @default false
   */
  readonly behindProxy?: boolean | undefined;
  /**
   * How long to block newer holders if the network fails during a request, because the service may
   * still be processing it. As long as the connection is alive, the proxy waits for the response
   * indefinitely.
   * @default '5m'
   */
  readonly serviceTimeout?: Duration | undefined;
  /**
   * Keeps connections to the service open, which is faster. The service must read every request
   * body, or it could parse a body as a new, unguarded request. It also must not use
   * connection-based authentication, such as NTLM.
   * @default false
   */
  readonly reuseConnections?: boolean | undefined;
}

/**
 * Without TCP keep-alive, a vanished client's connection would stay open for as long as its
 * response is idle.
 */
const KEEP_ALIVE = { keepAlive: true, keepAliveInitialDelay: 60_000 };

/**
 * Creates a reverse proxy that protects an HTTP service from stale lock holders. `upstream` is the
 * service's address without a path, such as `http://127.0.0.1:4873`.
 *
 * Point it directly at the service. A gateway in between could respond while the service is still
 * processing a request, which would let the next holder in too early.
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
    // Limit the wait, because an event stream never finishes on its own.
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
  // Uploads don't have a timeout. They're aborted if they keep a newer holder waiting.
  const times = { headersTimeout: HEADERS_MS, requestTimeout: 0 };
  const onRequest = (request: IncomingMessage, response: ServerResponse): void => {
    void serve(service, request, response);
  };
  // By default, Node.js rejects requests with no `Host` or an unknown `Expect` itself. An unlimited
  // number of those rejections could queue behind an earlier response, so the proxy handles them
  // instead.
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
    // Don't forward anything if the client disconnected while it was waiting.
    if (request.destroyed) return;
    const out = openRequest(service, request, parts);
    if (acceptance) keepAlive(out, serviceMsMax);
    const limit = acceptance && { token: acceptance.token, signal: acceptance.signal, turnstile };
    const isLost = await exchange(out, request, response, parts.hasBody, limit);
    if (acceptance && isLost) await sleep(turnstile.verifier.clock, serviceMsMax);
  } catch (error) {
    // It's safe to report a rejection, because the service hasn't received anything yet.
    respond(request, response, rejection(error).problem);
  } finally {
    acceptance?.leave();
  }
}

/**
 * Checks the request's grant. A grant is fenced even when the route doesn't require one, because a
 * later write may depend on the response.
 */
function accept(service: Service, request: IncomingMessage): Promise<Acceptance> | undefined {
  const { turnstile, routes } = service;
  const target = reporting(service, request, () => routes.find(request));
  if (target) return acceptRequest(turnstile, request, target);
  const grant = request.headers[TOKEN_HEADER];
  if (!grant) return undefined;
  if (!/^\d+$/.test(`${grant}`)) return turnstile.acceptLocks(grant);
  // A bare token doesn't say which lock it's for, so derive that from the path.
  const resource = reporting(service, request, () => routes.resourceAt(request.url ?? '/'));
  return acceptRequest(turnstile, request, { resource });
}

/** Reports a rejection under the request's path, because the resource isn't known yet. */
function reporting<T>({ turnstile }: Service, { url = '/' }: IncomingMessage, check: () => T): T {
  return turnstile.verifier.reporting(pathAsSent(url), check);
}

/** What's needed to cut off a guarded request that's blocking newer ones. */
interface Limit {
  readonly token: Token;
  readonly signal: AbortSignal;
  /** Limits how long a response can continue after an abort or a client disconnect. */
  readonly turnstile: Turnstile;
}

const NOT_IMPLEMENTED = { status: 501, headers: { connection: 'close' }, body: '' };

/**
 * Upgrades are rejected like any other request, in pipeline order. An `upgrade` listener would take
 * over the connection while an earlier request still needs it. An HTTP/2 offer (`h2c`) is ignored
 * instead, because Java's HTTP client sends one by default and then falls back to HTTP/1.1.
 */
function isUpgrade({ headers: { upgrade = 'h2c', connection = '' } }: IncomingMessage): boolean {
  return upgrade.toLowerCase() !== 'h2c' && /\bupgrade\b/i.test(connection);
}

/**
 * Enables TCP keep-alive to detect when the service's machine restarts or disappears. With
 * Node.js's settings, the OS gives up 10 seconds after the first probe. We start probing late so
 * that most connections survive a network outage and their requests finish normally.
 */
function keepAlive(out: ClientRequest, serviceMsMax: number): void {
  // Linux ignores times below 1 s and above 9 hours.
  const silentMs = Math.min(Math.max(serviceMsMax, 1_000), 3_600_000);
  out.once('socket', (socket) => socket.setKeepAlive(true, silentMs));
}

/**
 * Whether an open connection failed without a reset from the service, which means that the service
 * may not have noticed.
 */
function hasNetworkFailed({ syscall, code }: NodeJS.ErrnoException): boolean {
  const isOpen = syscall === 'read' || syscall === 'write';
  return isOpen && code !== 'ECONNRESET' && code !== 'EPIPE';
}

/**
 * Forwards a request and its response. Resolves when the response is finished or cut off. The
 * result is `true` if the network failed and the service may still be processing the request.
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
    // Fires after the last byte of the response, or when the connection is lost.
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
    // Set the TLS server name, or Node.js would check the certificate against the client's `Host`.
    servername: isIP(host) ? '' : host,
    agent,
    method: request.method,
    path: originForm(request.url ?? '/'),
    headers: toHeaderList({ host: upstream.host, ...headers }),
  });
}

/**
 * Calls `relay` with the response to a forwarded request, or `fail` if there's no valid response.
 * `relay` throws on invalid headers, which would crash the process from inside an event handler, so
 * that error also goes to `fail`.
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
  // Stray bytes after a complete response don't affect the client.
  out.on('error', (error) => upstreamResponse?.complete || fail(error));
}

function relay(incoming: IncomingMessage, response: ServerResponse, token?: Token): void {
  incoming.on('error', () => response.destroy());
  if (response.destroyed) {
    // The client has disconnected, but the proxy still has to wait for the response to finish.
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
  // Send the headers with the first chunk if it's ready, but don't wait for it, because an event
  // stream can start much later. We avoid `flushHeaders` because it would encode the headers as
  // UTF-8 a second time.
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
  const detail = `The service didn't respond: ${error.message}`;
  const document = { type: 'about:blank', title: 'Bad Gateway', status: 502, detail };
  const body = JSON.stringify({ ...document, outcome: 'unknown' });
  const headers = { 'content-type': 'application/problem+json' };
  respond(request, response, problem ?? { status: 502, headers, body });
}
