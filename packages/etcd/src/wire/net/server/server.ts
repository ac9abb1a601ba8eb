/**
 * An HTTP/2 server for TCP or Unix sockets, either in cleartext (prior knowledge) or over TLS
 * (ALPN). HTTP/1.1 connections on the same port are handed to a `node:http` server.
 *
 *   const server = await listen({ port: 0, accept: (session) => handler });
 *   server.port; await server.drain(5_000); await server.close();
 *
 * `accept` returns the `StreamHandler` for a connection (see `wire/http2/stream.ts`), and can
 * return the same handler every time. The server limits connections in total and per address, and
 * closes any that exceed the timeouts in `SessionTimes`.
 */
import { constants } from 'node:crypto';
import type { Server as HttpServer } from 'node:http';
import { createServer, type ListenOptions, type Server, type Socket } from 'node:net';
import { setImmediate as nextTurn } from 'node:timers/promises';
import {
  createServer as createTlsServer,
  type TLSSocket,
  type TlsOptions,
  type Server as TlsServer,
} from 'node:tls';
import { isDeepStrictEqual } from 'node:util';
import { type Clock, HoldfastError } from 'holdfast';
import { systemClock } from 'holdfast/backend';
import { removeDeadSocket } from 'holdfast/internal';
import type { Limits } from '../../http2/limits.ts';
import { BufferPool } from '../../http2/output.ts';
import { inputKeyOf, rawSocket, transportOf } from '../limits/client-group.ts';
import { ClientMemoryBudget } from '../limits/client-memory-budget.ts';
import { ConnectionLimit } from '../limits/connection-limit.ts';
import { OpenConnections } from '../limits/open-connections.ts';
import { Scheduler } from '../limits/scheduler.ts';
import { ensureUnixSockets } from '../unix-socket.ts';
import { detectProtocol, type Protocol } from './detect-protocol.ts';
import { scheduleHttp1Input } from './http1-input.ts';
import {
  DEFAULT_TIMES,
  ServerSession,
  type ServerStreamHandler,
  type SessionTimes,
} from './server-session.ts';
import { TlsTransport } from './tls-transport.ts';

export interface ServerOptions extends Partial<SessionTimes> {
  readonly host?: string;
  readonly port?: number;
  /** A unix socket instead of host and port. */
  readonly path?: string;
  readonly tls?: TlsOptions;
  /** Serves the HTTP/1.1 connections; it must not listen itself. Without it they are closed. */
  readonly http1?: HttpServer;
  readonly accept: (session: ServerSession) => ServerStreamHandler;
  readonly limits?: Partial<Limits>;
  /** These two are shared with the handlers and the HTTP/1.1 server. */
  readonly budget?: ClientMemoryBudget;
  readonly scheduler?: Scheduler;
  readonly maxConnections?: number;
  /** From one IPv4 address, or from one IPv6 /64 network. */
  readonly maxConnectionsPerAddress?: number;
  /**
   * Whether clients must log in. If so, connections without a login are closed first; see
   * `loggedIn`.
   */
  readonly needsLogin?: () => boolean;
  readonly clock?: Clock;
  /** Called when a handler throws, which is a bug. The server closes the handler's connection. */
  readonly onHandlerError?: (error: unknown) => void;
  /** Called when a TLS handshake fails, for example because the client's certificate was revoked. */
  readonly onHandshakeError?: (reason: string, address: string) => void;
}

/** TCP keepalive detects vanished clients. HTTP/1.1 has no pings, so their quiet watches would stay open forever. */
const SOCKET_OPTIONS = { noDelay: true, keepAlive: true, keepAliveInitialDelay: 60_000 };
export const DEFAULT_CONNECTIONS = 10_000;
/** High, because a proxy presents all of its clients with one address. */
const DEFAULT_CONNECTIONS_PER_ADDRESS = 5_000;
/** Running calls can finish, but a revoked client keeps its access this long, too. */
const RECONNECT_GRACE_MS = 1_000;

/** Resolves when the server accepts connections. */
export async function listen(options: ServerOptions): Promise<Http2Server> {
  const server = new Http2Server(options);
  await server.start();
  return server;
}

export class Http2Server {
  readonly #options: ServerOptions;
  readonly #clock: Clock;
  readonly #times: SessionTimes;
  readonly #listener: Server;
  readonly #tls: TlsServer | undefined;
  readonly #buffers = new BufferPool();
  readonly #limit: ConnectionLimit;
  readonly #budget: ClientMemoryBudget;
  readonly #scheduler: Scheduler;
  /** By their TCP sockets. */
  readonly #sessions = new Map<Socket, ServerSession>();
  readonly #open = new OpenConnections(
    (socket) => this.#sessions.get(socket)?.idleSinceMs ?? Number.POSITIVE_INFINITY,
  );
  /** Sockets whose protocol is not known yet, with the time of their accept. */
  readonly #undetected = new Map<Socket, number>();
  readonly #http1 = new Set<Socket>();
  #tlsOptions: TlsOptions | undefined;
  #isDraining = false;
  #cancelSweep: () => void = () => {};
  readonly #drainWaiters: (() => void)[] = [];

  constructor(options: ServerOptions) {
    this.#options = options;
    this.#clock = options.clock ?? systemClock;
    this.#times = { ...DEFAULT_TIMES, ...options };
    this.#scheduler = options.scheduler ?? new Scheduler(this.#clock);
    this.#budget = options.budget ?? new ClientMemoryBudget();
    this.#limit = new ConnectionLimit(
      options.maxConnections ?? DEFAULT_CONNECTIONS,
      options.maxConnectionsPerAddress ?? DEFAULT_CONNECTIONS_PER_ADDRESS,
      (network, isNetworkFull) => this.#makeRoom(network, isNetworkFull),
    );
    this.#listener = createServer(SOCKET_OPTIONS, (socket) => this.handle(socket));
    this.#tlsOptions = options.tls;
    this.#tls = options.tls && this.#tlsServer(options.tls);
  }

  async start(): Promise<void> {
    const { host = '127.0.0.1', port = 0, path } = this.#options;
    if (path !== undefined) ensureUnixSockets();
    try {
      await this.#listen(path === undefined ? { host, port } : { path });
    } catch (error) {
      if (path === undefined || (error as NodeJS.ErrnoException).code !== 'EADDRINUSE') throw error;
      // A server that was killed leaves the file of its socket.
      await removeDeadSocket(path);
      await this.#listen({ path });
    }
    // A failed accept (EMFILE) must not crash the process.
    this.#listener.on('error', () => {});
    // Start the timer last: if `listen` fails, a pending timer would keep the process alive.
    this.#scheduleSweep();
  }

  #listen(address: ListenOptions): Promise<void> {
    return new Promise((resolve, reject) => {
      this.#listener.once('error', reject);
      this.#listener.listen(address, () => {
        this.#listener.off('error', reject);
        resolve();
      });
    });
  }

  get port(): number {
    const address = this.#listener.address();
    return typeof address === 'object' && address ? address.port : 0;
  }

  /** Open connections, HTTP/1.1 and handshakes included. */
  get connections(): number {
    return this.#limit.open;
  }

  get sessions(): Iterable<ServerSession> {
    return this.#sessions.values();
  }

  /**
   * Records a login on this connection. Connections without a login are closed first to make room.
   */
  loggedIn(socket: Socket, user: string): void {
    this.#open.loggedIn(socket, user);
  }

  /**
   * Replaces certificates, keys and revocation lists. Only a handshake checks a client's certificate, so all clients must
   * connect again if the CAs or the lists have changed.
   */
  setSecureContext(options: TlsOptions): void {
    if (!this.#tls) throw new HoldfastError('unsupported', "This listener doesn't use TLS.");
    this.#tls.setSecureContext(withOneHandshake(options));
    const before = this.#tlsOptions;
    this.#tlsOptions = options;
    if (isDeepStrictEqual([before?.ca, before?.crl], [options.ca, options.crl])) return;
    for (const session of this.sessions) session.drain(RECONNECT_GRACE_MS);
    for (const socket of [...this.#undetected.keys(), ...this.#http1]) socket.destroy();
  }

  /**
   * Stops accepting connections, gives open streams at most `graceMs` to finish, and closes.
   * Resolves when all connections are closed.
   */
  async drain(graceMs: number): Promise<void> {
    this.#isDraining = true;
    this.#listener.close();
    for (const session of this.sessions) session.drain(graceMs);
    for (const socket of this.#undetected.keys()) socket.destroy();
    const cancel = this.#clock.wakeAt(this.#clock.now() + graceMs + 1_000, () =>
      this.#destroyAll(),
    );
    if (this.#limit.open > 0) {
      await new Promise<void>((resolve) => {
        this.#drainWaiters.push(resolve);
      });
    }
    // The scheduler ends the last calls in batches, even after their connection has closed.
    while (this.#scheduler.isBusy) await nextTurn();
    cancel();
    this.#cancelSweep();
  }

  /** Closes all connections immediately. */
  async close(): Promise<void> {
    this.#listener.close();
    this.#destroyAll();
    await this.drain(0);
  }

  #destroyAll(): void {
    for (const session of this.sessions) session.destroy();
    for (const socket of this.#undetected.keys()) socket.destroy();
    for (const socket of this.#http1) socket.destroy();
  }

  /** Closes one connection to make room for a new one. */
  #makeRoom(network: string, isNetworkFull: boolean): boolean {
    const needsLogin = this.#options.needsLogin?.() ?? false;
    const socket = this.#open.choose({ network, isNetworkFull, needsLogin });
    if (!socket) return false;
    this.#forget(socket);
    const session = this.#sessions.get(socket);
    if (session) session.makeRoom();
    else socket.destroy();
    return true;
  }

  #tlsServer(options: TlsOptions): TlsServer {
    const server = createTlsServer({
      minVersion: 'TLSv1.2',
      // Browsers and curl offer both, and pages need HTTP/1.1. Clients of gRPC offer only h2.
      ALPNProtocols: this.#options.http1 ? ['http/1.1', 'h2'] : ['h2'],
      handshakeTimeout: this.#times.handshakeTimeoutMs,
      ...withOneHandshake(options),
    });
    server.on('secureConnection', (socket) => {
      transportOf(socket)?.onSecure();
      this.#detect(socket);
    });
    server.on('tlsClientError', (error, socket) => {
      const reason = handshakeError(error, socket);
      const { remoteAddress = '' } = rawSocket(socket);
      if (reason !== undefined) this.#options.onHandshakeError?.(reason, remoteAddress);
      socket.destroy();
    });
    return server;
  }

  /** Serves a connection, which another listener may have accepted. While this server drains, it closes the socket. */
  handle(socket: Socket): void {
    const leave = this.#isDraining ? undefined : this.#limit.enter(socket.remoteAddress ?? '');
    if (!leave) {
      socket.destroy();
      return;
    }
    socket.once('close', () => {
      leave();
      this.#forget(socket);
      if (this.#limit.open === 0) for (const resolve of this.#drainWaiters.splice(0)) resolve();
    });
    socket.on('error', () => {});
    this.#undetected.set(socket, this.#clock.now());
    this.#open.add(socket);
    const tls = this.#tls;
    if (tls) this.#inTurn(socket, () => this.#startTls(tls, socket));
    else this.#detect(socket);
  }

  #startTls(tls: TlsServer, socket: Socket): void {
    const transport = new TlsTransport(socket, (step) =>
      this.#scheduler.add(inputKeyOf(socket), step),
    );
    tls.emit('connection', transport);
    // The TLS socket reads only from a connected socket.
    transport.emit('connect');
  }

  #forget(socket: Socket): void {
    this.#undetected.delete(socket);
    this.#open.delete(socket);
  }

  /** Schedules a step of connection setup, because a step may take a millisecond. */
  #inTurn(socket: Socket, step: () => void): void {
    void this.#scheduler.turn(inputKeyOf(socket)).then(() => {
      if (!socket.destroyed) step();
    });
  }

  /** Reads the first bytes to find out the protocol, and passes the socket on. */
  #detect(socket: Socket): void {
    socket.on('error', () => {});
    detectProtocol(socket, (protocol) => {
      this.#open.detected(rawSocket(socket));
      this.#inTurn(socket, () => this.#serve(socket, protocol));
    });
  }

  #serve(socket: Socket, protocol: Protocol): void {
    const raw = rawSocket(socket);
    const acceptedAtMs = this.#undetected.get(raw) ?? this.#clock.now();
    this.#undetected.delete(raw);
    if (protocol === 'h2') this.#serveHttp2(socket, acceptedAtMs);
    else this.#serveHttp1(socket);
    socket.resume();
  }

  #serveHttp2(socket: Socket, acceptedAtMs: number): void {
    const raw = rawSocket(socket);
    const session = new ServerSession(
      socket,
      {
        accept: this.#options.accept,
        acceptedAtMs,
        limits: this.#options.limits ?? {},
        buffers: this.#buffers,
        budget: this.#budget,
        scheduler: this.#scheduler,
        clock: this.#clock,
        times: this.#times,
        onHandlerError: this.#options.onHandlerError ?? (() => {}),
      },
      () => this.#sessions.delete(raw),
    );
    this.#sessions.set(raw, session);
  }

  #serveHttp1(socket: Socket): void {
    const { http1 } = this.#options;
    if (!http1) {
      socket.destroy();
      return;
    }
    this.#http1.add(socket);
    socket.once('close', () => this.#http1.delete(socket));
    http1.emit('connection', socket);
    scheduleHttp1Input(socket, this.#scheduler, this.#options.onHandlerError ?? (() => {}));
  }

  #scheduleSweep(): void {
    const at = this.#clock.now() + this.#times.sweepMs;
    const sweep = (): void => {
      this.#sweep(this.#clock.now());
      this.#scheduleSweep();
    };
    this.#cancelSweep = this.#clock.wakeAt(at, sweep, true);
  }

  #sweep(now: number): void {
    for (const session of this.sessions) session.check(now);
    for (const [socket, since] of this.#undetected) {
      if (now - since > this.#times.handshakeTimeoutMs) socket.destroy();
    }
  }
}

/**
 * Ensures that each connection has exactly one handshake with the client's certificate. During a renegotiation, Node.js
 * would report a certificate that is not verified yet. A resumed session would skip the check of a certificate that may
 * have expired since.
 */
function withOneHandshake(options: TlsOptions): TlsOptions {
  const { SSL_OP_NO_RENEGOTIATION, SSL_OP_NO_TICKET } = constants;
  const noResumption = options.ca === undefined ? 0 : SSL_OP_NO_TICKET;
  const secureOptions = (options.secureOptions ?? 0) | SSL_OP_NO_RENEGOTIATION | noResumption;
  return { ...options, secureOptions };
}

/** Returns `undefined` if the connection was only closed, as by the health checks of load balancers. */
function handshakeError(
  { code, reason, message }: NodeJS.ErrnoException & { readonly reason?: string },
  { authorizationError }: TLSSocket,
): string | undefined {
  // Node.js closes the connection if it refuses the client's certificate.
  if (authorizationError) return String(authorizationError);
  return code === 'ECONNRESET' ? undefined : (reason ?? message);
}
