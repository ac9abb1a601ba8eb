/**
 * Runs a server that handles gRPC and plain HTTP on one port, backed by any store.
 *
 *   const server = await serve({ kv, listen: { port: 2379 } });
 *   server.port; await server.drain(5_000);
 */

import type { Server as HttpServer } from 'node:http';
import { isIP, type Socket } from 'node:net';
import { setImmediate as nextTurn } from 'node:timers/promises';
import type { TlsOptions } from 'node:tls';
import { type Clock, HoldfastError, type Tracer } from 'holdfast';
import { invalidArgument, systemClock } from 'holdfast/backend';
import { sleep, VERSION } from 'holdfast/internal';
import type { GrpcServer } from '../wire/net/server/grpc-server.ts';
import { DEFAULT_CONNECTIONS, type Http2Server, listen } from '../wire/net/server/server.ts';
import { StoredAuthTokens } from './access/stored-tokens.ts';
import type { AuthTokens } from './access/tokens.ts';
import { Backend, type ServiceOptions } from './backend.ts';
import { type Callers, callers, certificateName } from './callers.ts';
import { grpcServer } from './grpc.ts';
import { Endpoints } from './http/endpoints.ts';
import type { Exchange } from './http/exchange.ts';
import { Gateway } from './http/gateway.ts';
import { http1Server } from './http/http1.ts';
import { listenForProbes, PROBE_CONNECTIONS_MAX, type ProbesOptions } from './http/probes.ts';
import { LimitedLog } from './limited-log.ts';
import { readConnectionLimit } from './limits/descriptors.ts';
import type { Log } from './log.ts';
import { ServerMetrics } from './metrics/server-metrics.ts';
import { services } from './services/index.ts';
import { traced } from './tracing.ts';

export type { Log, LogLevel } from './log.ts';

export interface ServeOptions extends ServiceOptions {
  readonly listen?: {
    readonly host?: string;
    /** 0: any free port. @default 2379 */
    readonly port?: number;
    /** A Unix socket to listen on instead. */
    readonly path?: string;
  };
  readonly tls?: TlsOptions | undefined;
  /** Serve health and metrics on a separate port without TLS. */
  readonly probes?: ProbesOptions | undefined;
  /** Use the common names of verified client certificates as user names. */
  readonly certificateUsers?: boolean | undefined;
  /** @default signed tokens, with keys in the store */
  readonly tokens?: AuthTokens | undefined;
  /** @default default */
  readonly name?: string | undefined;
  /** URLs of this server for clients. @default the address on which it listens */
  readonly advertise?: readonly string[] | undefined;
  /** Listen on a public address even without TLS and access control. */
  readonly insecure?: boolean | undefined;
  readonly messageBytesMax?: number;
  readonly maxConnections?: number | undefined;
  readonly maxConnectionsPerAddress?: number | undefined;
  readonly clock?: Clock;
  /** Creates a span for each call; see `holdfast/opentelemetry`. */
  readonly tracer?: Tracer | undefined;
}

const LOOPBACK = '127.0.0.1';
const DEFAULT_PORT = 2379;
/** Room in a message beside the keys and values that the store allows, as in etcd. */
const MESSAGE_OVERHEAD_BYTES = 2 ** 19;
const CLOSE_GRACE_MS = 5_000;

export interface RunningServer extends AsyncDisposable {
  readonly port: number;
  /** 0 without `probes`. */
  readonly probesPort: number;
  readonly url: string;
  readonly backend: Backend;
  readonly metrics: ServerMetrics;
  /** Serves a connection that was accepted elsewhere. */
  accept(socket: Socket): void;
  /** Uses these certificates for new connections. New CAs or revocation lists also end the open ones. */
  reload(tls: TlsOptions): void;
  /**
   * Shuts down gracefully. For `delayMs` the server reports that it is not ready and continues to
   * serve, so that load balancers notice. Then it ends the streams, finishes the other calls, and
   * closes.
   */
  drain(graceMs: number, delayMs?: number): Promise<void>;
  close(): Promise<void>;
}

export async function serve(options: ServeOptions): Promise<RunningServer> {
  const { kv, name = 'default', clock = systemClock } = options;
  const tokens = options.tokens ?? new StoredAuthTokens(kv, clock);
  const clientUrls = (): readonly string[] => options.advertise ?? [running.url];
  const needsAccessControl = isExposed(options);
  const about = { name, clock, tokens, clientUrls, needsAccessControl };
  const backend = await Backend.open({ ...options, ...about });
  if (needsAccessControl && (!options.tls || backend.authorizer.isAccessControlOff))
    throw unprotected(options);
  if (tokens instanceof StoredAuthTokens) await storeTokenKeys(tokens, backend);
  const running = new Running(options, backend);
  await running.start();
  return running;
}

/** Stores new signing keys for login tokens when access control is turned on. Before that they are not needed. */
async function storeTokenKeys(tokens: StoredAuthTokens, backend: Backend): Promise<void> {
  let wasEnabled = false;
  const store = async ({ enabled }: { readonly enabled: boolean }): Promise<void> => {
    if (enabled && !wasEnabled) tokens.replaceKeys();
    wasEnabled = enabled;
    if (!enabled) return;
    await tokens.refresh().catch((error: unknown) => {
      const reason = HoldfastError.from(error).message;
      const message =
        "Couldn't store the new keys for login tokens. Clients may have to log in again after a restart.";
      backend.options.log?.('warn', message, { reason });
    });
  };
  backend.access.onChange(store);
  await store(backend.access.state);
}

/** Whether other machines can reach the server without a client certificate from the operator's CA. */
function isExposed({ listen, tls, insecure }: ServeOptions): boolean {
  if (listen?.path !== undefined || isLoopback(listen?.host ?? LOOPBACK) || insecure) return false;
  return !tls || !requiresCertificates(tls);
}

function unprotected({ listen }: ServeOptions): HoldfastError {
  return invalidArgument(
    `Other machines can reach ${listen?.host}, so the server requires TLS with either client certificates (--client-ca) or authentication. To start without them, pass --insecure.`,
  );
}

/** Whether clients need a certificate from the operator's CA, as for etcd under Kubernetes. */
function requiresCertificates({ ca, requestCert, rejectUnauthorized }: TlsOptions): boolean {
  return ca !== undefined && requestCert === true && rejectUnauthorized !== false;
}

function isLoopback(host: string): boolean {
  return host === 'localhost' || host === '::1' || (isIP(host) === 4 && host.startsWith('127.'));
}

/** The names by which clients may call this server, in lower case, as in a parsed URL. */
function hostNames({ listen, probes, advertise = [] }: ServeOptions): Set<string> {
  const listening = [listen?.host, probes?.host].filter((host) => host !== undefined);
  const names = [...listening.map((host) => host.toLowerCase()), ...advertise.map(advertisedName)];
  // The URL of a Unix socket has no name, and neither has a host that cannot be parsed.
  return new Set(['localhost', ...names.filter((name) => name !== '')]);
}

function advertisedName(url: string): string {
  // The rest is the name of a file, such as etcd's `localhost:2379000`.
  if (/^unixs?:/i.test(url)) return '';
  // Require a scheme. Without one, the URL parser would take the host name for the scheme.
  if (/^https?:/i.test(url) && URL.canParse(url)) return new URL(url).hostname;
  throw invalidArgument(
    `Can't advertise "${url}" to clients. Use the form http://HOST:PORT or https://HOST:PORT.`,
  );
}

class Running implements RunningServer {
  readonly backend: Backend;
  readonly metrics: ServerMetrics;
  probesPort = 0;
  readonly #options: ServeOptions;
  readonly #clock: Clock;
  readonly #log: Log;
  readonly #callers: Callers;
  readonly #faultLog: LimitedLog;
  readonly #handshakeLog: LimitedLog;
  #http2: Http2Server | undefined;
  #http1: HttpServer | undefined;
  #probes: HttpServer | undefined;
  #stop: () => void = () => {};

  constructor(options: ServeOptions, backend: Backend) {
    this.#options = options;
    this.backend = backend;
    this.metrics = new ServerMetrics(backend);
    this.#clock = backend.options.clock;
    this.#log = options.log ?? (() => {});
    this.#faultLog = new LimitedLog(this.#log, this.#clock);
    this.#handshakeLog = new LimitedLog(this.#log, this.#clock);
    this.#callers = callers({
      admission: backend.admission,
      tokens: backend.options.tokens,
      authorizer: backend.authorizer,
      certificates: options.certificateUsers === true,
      onUser: (socket, user) => this.#http2?.loggedIn(socket, user),
    });
  }

  get port(): number {
    return this.#http2?.port ?? 0;
  }

  get url(): string {
    const { host = '127.0.0.1', path } = this.#options.listen ?? {};
    if (path !== undefined) return `unix:${path}`;
    const name = isIP(host) === 6 ? `[${host}]` : host;
    return `${this.#options.tls ? 'https' : 'http'}://${name}:${this.port}`;
  }

  async start(): Promise<void> {
    const options = this.#options;
    const handlers = traced(services(this.backend), options.tracer);
    const { requestBytesMax, operationsMax } = options.kv.capabilities;
    const messageBytesMax = options.messageBytesMax ?? requestBytesMax + MESSAGE_OVERHEAD_BYTES;
    const onFault = (error: unknown): void => this.#fault(error);
    const endpoints = this.#createEndpoints(handlers, messageBytesMax);
    const { clientMemory: budget } = this.backend;
    const { shutdown } = this.backend.availability;
    this.#http1 = http1Server({ endpoints, shutdown, budget, clock: this.#clock, onFault });
    const calls = this.metrics.calls;
    const grpc = grpcServer({
      handlers,
      callers: this.#callers,
      clock: this.#clock,
      messageBytesMax,
      operationsMax,
      hasRemoteStore: options.kv.capabilities.name === 'etcd',
      onFault,
      onStreamStart: (path) => calls.streamStarted(path),
      onCallEnd: (path, code, took) => calls.ended(path, code, took),
    });
    this.#http2 = await this.#listen(grpc);
    if (options.probes) {
      const probes = { handle: (exchange: Exchange) => endpoints.probe(exchange) };
      this.#probes = http1Server({
        endpoints: probes,
        shutdown,
        budget,
        clock: this.#clock,
        onFault,
      });
      this.probesPort = await this.#listenForProbes(this.#probes, options.probes);
    }
    const stopMeasuring = this.metrics.start(this.#http2, grpc);
    this.#stop = () => {
      grpc.stop();
      stopMeasuring();
    };
    this.backend.accessMonitor.start({ isRemote: !options.kv.synchronous });
    if (options.certificateUsers && this.backend.authorizer.isAccessControlOff) {
      this.#log(
        'warn',
        'Access control is off, so --certificate-users has no effect. Any client with a certificate has full access.',
      );
    }
    this.#log('info', 'serving', {
      version: VERSION,
      url: this.url,
      store: options.kv.capabilities.name,
    });
  }

  async #listen(grpc: GrpcServer): Promise<Http2Server> {
    const { listen: address, tls, maxConnectionsPerAddress } = this.#options;
    const { maxConnections = DEFAULT_CONNECTIONS, probes } = this.#options;
    try {
      return await listen({
        port: DEFAULT_PORT,
        ...address,
        ...(tls && { tls }),
        maxConnections: Math.min(
          maxConnections,
          readConnectionLimit(probes ? PROBE_CONNECTIONS_MAX : 0),
        ),
        ...(maxConnectionsPerAddress && { maxConnectionsPerAddress }),
        needsLogin: () => !this.backend.authorizer.isAccessControlOff,
        budget: this.backend.clientMemory,
        scheduler: this.backend.scheduler,
        clock: this.#clock,
        accept: (session) => {
          this.metrics.countTraffic(session.socket);
          // Cache the certificate's name now, because the log may need it after the client has left.
          certificateName(session.tls);
          this.#log('debug', 'connection accepted', { address: session.remoteAddress });
          return grpc.accept(session);
        },
        http1: this.#http1!,
        onHandlerError: (error) => this.#fault(error),
        onHandshakeError: (reason, address) =>
          this.#handshakeLog.write('warn', 'TLS handshake failed', { reason, address }),
      });
    } catch (error) {
      throw startError(error, this.#options);
    }
  }

  async #listenForProbes(server: HttpServer, options: ProbesOptions): Promise<number> {
    try {
      return await listenForProbes(server, options, this.backend.scheduler, (error) =>
        this.#fault(error),
      );
    } catch (error) {
      await this.#http2?.close();
      throw error;
    }
  }

  accept(socket: Socket): void {
    this.#http2?.handle(socket);
  }

  reload(tls: TlsOptions): void {
    this.#http2?.setSecureContext(tls);
    this.#log('info', 'certificates reloaded');
  }

  async drain(graceMs: number, delayMs = 0): Promise<void> {
    this.backend.availability.announceShutdown();
    if (delayMs > 0) {
      this.#log(
        'info',
        'Reporting "not ready", but still serving to give load balancers time to notice.',
        { delayMs },
      );
      await sleep(this.#clock, delayMs);
    }
    this.#log('info', 'draining', { connections: this.#http2?.connections ?? 0 });
    // Lets health watches report the change before they end.
    await nextTurn();
    // Start draining before the calls end, so that a client that then retries must use another connection.
    const drained = this.#http2?.drain(graceMs);
    this.backend.availability.beginShutdown();
    this.#http1?.close();
    await drained;
    await this.#end();
  }

  async close(): Promise<void> {
    this.backend.availability.announceShutdown();
    this.backend.availability.beginShutdown();
    this.#http1?.close();
    await this.#http2?.close();
    await this.#end();
  }

  async #end(): Promise<void> {
    this.#probes?.close();
    this.#probes?.closeAllConnections();
    this.#stop();
    await this.backend.close();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.drain(CLOSE_GRACE_MS);
  }

  /** Creates the handler of plain HTTP requests. */
  #createEndpoints(handlers: ReturnType<typeof services>, messageBytesMax: number): Endpoints {
    const gateway = new Gateway({
      clock: this.#clock,
      handlers,
      callers: this.#callers,
      budget: this.backend.clientMemory,
      scheduler: this.backend.scheduler,
      messageBytesMax,
      operationsMax: this.#options.kv.capabilities.operationsMax,
      refuseCertificateUsers: () =>
        this.#options.certificateUsers === true && !this.backend.authorizer.isAccessControlOff,
      onFault: (error) => this.#fault(error),
    });
    const { path } = this.#options.listen ?? {};
    return new Endpoints({
      clock: this.#clock,
      backend: this.backend,
      gateway,
      metrics: this.metrics,
      hostNames: hostNames(this.#options),
      isHostTrusted: path !== undefined || this.#options.tls !== undefined,
    });
  }

  #fault(error: unknown): void {
    this.#faultLog.write('error', 'request failed with an internal error', { err: error });
  }
}

/** Explains why the server cannot listen. The most common reason is that the port is in use. */
function startError(error: unknown, options: ServeOptions): HoldfastError {
  const { host = '127.0.0.1', port = DEFAULT_PORT, path } = options.listen ?? {};
  const where = path ?? `${host}:${port}`;
  const { code, message } = error as NodeJS.ErrnoException;
  if (code === 'EADDRINUSE') {
    const reason =
      path === undefined
        ? 'is in use by another program, possibly etcd or another Holdfast server. Stop that program, or choose another port with --listen.'
        : "already exists, either as a running program's socket or as another kind of file. Stop that program, or choose another path with --listen.";
    return new HoldfastError('unavailable', `${where} ${reason}`, { cause: error });
  }
  return new HoldfastError('unavailable', `Can't listen on ${where}: ${message}`, {
    cause: error,
  });
}
