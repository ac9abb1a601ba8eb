/** Serves plain HTTP/1.1 requests with `node:http`. */
import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import { TLSSocket } from 'node:tls';
import { type Clock, HoldfastError } from 'holdfast';
import { abortable, endOf } from 'holdfast/internal';
import { type ClientGroup, groupOf, rawSocket } from '../../wire/net/limits/client-group.ts';
import type {
  ClientMemoryBudget,
  CountedConnection,
} from '../../wire/net/limits/client-memory-budget.ts';
import { REQUEST_MS } from '../../wire/net/server/grpc-server-call.ts';
import { FULL_READ_BYTES } from '../../wire/net/socket-driver.ts';
import type { Endpoints } from './endpoints.ts';
import { type Exchange, type Fields, page, respond } from './exchange.ts';

/** Estimated memory of a request and its response, without their bodies and headers. */
const EXCHANGE_BYTES = 8_192;
/** Estimated memory of the name or value of a header, without its characters. */
const HEADER_TEXT_BYTES = 40;
/** Node.js reads this much beyond what its reader has taken. */
const READ_AHEAD_BYTES = 2 * FULL_READ_BYTES;
/** Pipelined requests that may wait for earlier responses. With more, the connection is closed. */
const PIPELINED_MAX = 8;

/** A connection, and the memory that it holds. */
class Http1Connection implements CountedConnection {
  readonly #socket: Socket;
  readonly #budget: ClientMemoryBudget;
  requestBytes = 0;
  /** Memory of the response, in addition to the bytes that were written to the socket. */
  responseBytes = 0;
  /** The HTTP method of the request that began last. */
  method: string | undefined;
  #isAnswering = false;
  /** Pipelined requests. Node.js emits them all at once, but they are handled one after another. */
  readonly #waiting: { begin(): void; cancel(): void }[] = [];

  constructor(socket: Socket, budget: ClientMemoryBudget) {
    this.#socket = socket;
    this.#budget = budget;
    socket.once('close', () => {
      budget.forget(this);
      for (const { cancel } of this.#waiting) cancel();
    });
  }

  /**
   * Call this when the client has closed its side. Some probes do that after their request, and still read the page.
   * Other requests end now, because a client that has left must not get a lock.
   */
  endUnlessForPage(clock: Clock): void {
    const socket = this.#socket;
    if (this.method !== 'GET' || this.#waiting.length > 0) socket.end();
    // Limit the wait, because a client that has left looks the same as one that has only closed its side.
    else
      socket.once(
        'close',
        clock.wakeAt(clock.now() + LINGER_MS, () => socket.destroy(), true),
      );
  }

  get group(): ClientGroup {
    return groupOf(this.#socket);
  }

  get heldBytes(): number {
    if (this.#socket.destroyed) return 0;
    const mayReadAhead = this.#waiting.length > 0 || this.requestBytes >= FULL_READ_BYTES;
    const aheadBytes = mayReadAhead ? READ_AHEAD_BYTES : 0;
    return this.requestBytes + aheadBytes + this.responseBytes + this.#socket.writableLength;
  }

  /** Calls `begin` when all earlier requests have been answered. */
  inOrder(begin: () => void, clock: Clock): void {
    if (!this.#socket.writable) return;
    if (!this.#isAnswering) {
      this.#isAnswering = true;
      begin();
    } else if (this.#waiting.length < PIPELINED_MAX) {
      // Node.js pauses the socket for a waiting body, and then does not notice if the client leaves.
      const cancel = clock.wakeAt(clock.now() + REQUEST_MS, () => this.evict(), true);
      this.#waiting.push({ begin, cancel });
      this.#budget.update(this);
    } else this.evict();
  }

  answered(): void {
    // If a response has ended the connection, do not begin the next request. Node.js would never close its response, so
    // nothing would cancel it.
    if (!this.#socket.writable) return;
    const next = this.#waiting.shift();
    next?.cancel();
    if (next) next.begin();
    else this.#isAnswering = false;
  }

  evict(): void {
    this.#socket.destroy();
  }
}

export interface Http1Options {
  readonly endpoints: Pick<Endpoints, 'handle'>;
  readonly shutdown: AbortSignal;
  readonly budget: ClientMemoryBudget;
  readonly clock: Clock;
  readonly onFault: (error: unknown) => void;
}

const HEADERS_MS = 10_000;
/**
 * How long to read and drop the rest of a request after its response was sent. Then the connection is closed,
 * even if the client still sends.
 */
export const LINGER_MS = 5_000;
/** A client that reads nothing of its response for this time is disconnected. */
const UNREAD_MS = 30_000;

export function http1Server(options: Http1Options): Server {
  const { endpoints, shutdown, budget, clock, onFault } = options;
  const connections = new WeakMap<Socket, Http1Connection>();
  const connectionOf = (socket: Socket): Http1Connection => {
    const known = connections.get(socket) ?? new Http1Connection(socket, budget);
    connections.set(socket, known);
    return known;
  };
  // Only headers have a time limit, because the body of a watch lasts as long as the watch.
  const times = { headersTimeout: HEADERS_MS, requestTimeout: 0 };
  const serve = (
    request: IncomingMessage,
    response: ServerResponse,
    connection: Http1Connection,
  ): void => {
    connection.method = request.method;
    // For a pipelined request, Node.js does not clear the timeout that was set for reading the previous response.
    request.socket.setTimeout(0);
    if (shutdown.aborted) response.setHeader('connection', 'close');
    const exchange = new Http1Exchange(request, response, { budget, connection, clock });
    if (request.httpVersion === '1.1' && exchange.host === undefined) {
      respond(exchange, page(400, 'text/plain', 'The Host header is missing.\n'));
      return;
    }
    endpoints.handle(exchange).catch((error: unknown) => {
      onFault(error);
      response.destroy();
    });
  };
  const onRequest = (request: IncomingMessage, response: ServerResponse): void => {
    response.on('error', () => {});
    const connection = connectionOf(request.socket);
    const bytes = memoryOf(request);
    connection.requestBytes += bytes;
    budget.update(connection);
    response.once('close', () => {
      connection.requestBytes -= bytes;
      connection.answered();
      // Shutdown closed the idle connections earlier; this one may have become idle only now.
      if (shutdown.aborted) setImmediate(() => server.closeIdleConnections());
    });
    connection.inOrder(() => serve(request, response, connection), clock);
  };
  // Handle requests without `Host` or with an unknown `Expect` here. By default Node.js refuses them itself, and any
  // number of its refusals could queue behind earlier responses.
  const server = createServer({ ...times, requireHostHeader: false }, onRequest);
  server.on('checkExpectation', onRequest);
  // With this, Node.js ends a half-closed connection after the response, and not at once.
  Object.assign(server, { httpAllowHalfOpen: true });
  server.on('connection', (socket: Socket) => {
    socket.allowHalfOpen = true;
    socket.once('end', () => connectionOf(socket).endUnlessForPage(clock));
  });
  // Node.js checks timeouts only after this event. This server usually does not listen itself.
  server.emit('listening');
  return server;
}

/** Estimates the memory of a request without its body. */
function memoryOf({ rawHeaders }: IncomingMessage): number {
  return rawHeaders.reduce(
    (bytes, { length }) => bytes + length + HEADER_TEXT_BYTES,
    EXCHANGE_BYTES,
  );
}

interface ExchangeOptions {
  readonly budget: ClientMemoryBudget;
  readonly connection: Http1Connection;
  readonly clock: Clock;
}

class Http1Exchange implements Exchange {
  readonly #request: IncomingMessage;
  readonly #response: ServerResponse;
  readonly #options: ExchangeOptions;
  readonly #controller = new AbortController();
  #heldBytes = 0;
  answerBytes = 0;

  constructor(request: IncomingMessage, response: ServerResponse, options: ExchangeOptions) {
    this.#request = request;
    this.#response = response;
    this.#options = options;
    response.once('close', () => {
      this.countAnswerBytes(0);
      this.countRequestBytes(-this.#heldBytes);
      this.#controller.abort(new HoldfastError('cancelled', 'The client disconnected.'));
    });
  }

  get method(): string {
    return this.#request.method ?? '';
  }

  get target(): string {
    return this.#request.url ?? '/';
  }

  get host(): string | undefined {
    return this.#request.headers.host;
  }

  header(name: string): string | undefined {
    const value = this.#request.headers[name];
    return Array.isArray(value) ? value[0] : value;
  }

  get socket(): Socket {
    return this.#request.socket;
  }

  get tls(): TLSSocket | undefined {
    const { socket } = this.#request;
    return socket instanceof TLSSocket ? socket : undefined;
  }

  get address(): string {
    return rawSocket(this.#request.socket).remoteAddress ?? '';
  }

  get signal(): AbortSignal {
    return this.#controller.signal;
  }

  onEnd(listener: () => void): () => void {
    return endOf(this).onEnd(listener);
  }

  get body(): AsyncIterable<Uint8Array> {
    return this.#parts();
  }

  async *#parts(): AsyncGenerator<Uint8Array> {
    // By default, leaving the loop early destroys the request, and with it the connection, before the
    // response is sent.
    const parts = this.#request.iterator({ destroyOnReturn: false });
    try {
      for (;;) {
        // After the response, Node.js no longer ends the request when its connection closes.
        const { done, value } = await abortable(parts.next(), this.signal);
        if (done) return;
        yield value;
      }
    } finally {
      parts.return?.().catch(() => {});
    }
  }

  countRequestBytes(bytes: number): boolean {
    if (this.signal.aborted) return false;
    const { budget, connection } = this.#options;
    this.#heldBytes += bytes;
    connection.requestBytes += bytes;
    budget.update(connection);
    return budget.hasRoom(connection, 0);
  }

  countAnswerBytes(bytes: number): void {
    if (this.signal.aborted) return;
    const { budget, connection } = this.#options;
    connection.responseBytes += bytes - this.answerBytes;
    this.answerBytes = bytes;
    budget.update(connection);
  }

  get headSent(): boolean {
    return this.#response.headersSent;
  }

  get isOver(): boolean {
    return this.#response.destroyed || this.#response.writableEnded;
  }

  head(status: number, fields: Fields): void {
    this.#response.writeHead(status, fields);
  }

  async write(text: string): Promise<void> {
    const response = this.#response;
    if (response.write(text)) return;
    this.#awaitReader();
    await new Promise<void>((resolve) => {
      const done = (): void => {
        response.off('drain', done);
        response.off('close', done);
        resolve();
      };
      response.once('drain', done);
      response.once('close', done);
    });
    this.#request.socket.setTimeout(0);
  }

  #awaitReader(): void {
    const { budget, connection } = this.#options;
    budget.update(connection);
    this.#request.socket.setTimeout(UNREAD_MS);
  }

  end(text = ''): void {
    const request = this.#request;
    this.#response.end(text, () => {
      if (request.complete) return;
      // If the socket closed while the client still sends, the client could lose the response.
      request.resume();
      const { clock } = this.#options;
      const { socket } = request;
      request.once(
        'close',
        clock.wakeAt(clock.now() + LINGER_MS, () => socket.destroy(), true),
      );
    });
    if (!this.#response.writableFinished) this.#awaitReader();
  }

  destroy(): void {
    this.#request.destroy();
  }
}
