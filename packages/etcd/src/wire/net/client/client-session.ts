/**
 * An HTTP/2 client connection. Tracks open calls, queues calls that exceed the stream limit, and
 * sends keepalive pings.
 */

import type { Socket } from 'node:net';
import type { TLSSocket, ConnectionOptions as TlsConnectOptions } from 'node:tls';
import { type Clock, HoldfastError } from 'holdfast';
import { invalidArgument } from 'holdfast/backend';
import { type Bytes, type Deferred, deferred, tlsAdvice } from 'holdfast/internal';
import { AsyncQueue } from '../../../base/queue.ts';
import { Connection } from '../../http2/connection.ts';
import { CANCEL, ENHANCE_YOUR_CALM, errorName, REFUSED_STREAM } from '../../http2/errors.ts';
import { type HeaderList, outgoingProblem } from '../../http2/headers.ts';
import type { Stream, StreamHandler } from '../../http2/stream.ts';
import { SocketDriver } from '../socket-driver.ts';

export interface ClientOptions {
  readonly host?: string;
  readonly port?: number;
  /** A unix socket instead of host and port. */
  readonly path?: string;
  /** Neither the connection nor its timers keep the process running. */
  readonly background?: boolean;
  /** TLS with these options; the peer must agree to h2. */
  readonly tls?: TlsConnectOptions;
  /** Limit for TCP, TLS and the peer's SETTINGS together. */
  readonly connectTimeoutMs?: number;
  /** The client sends a ping when calls are open and nothing has arrived for this time. */
  readonly keepaliveMs?: number;
  /** The connection is closed when nothing arrives for this time after a ping. */
  readonly keepaliveTimeoutMs?: number;
  /** How many calls may wait for the peer to allow more streams. */
  readonly maxQueued?: number;
  /** How much the peer may send ahead on one stream. */
  readonly streamWindow?: number;
  readonly clock?: Clock;
  readonly signal?: AbortSignal;
  /** Called when a call's handler throws, which is a bug. The connection is closed. */
  readonly onHandlerError?: (error: unknown) => void;
}

/** Receives the events of one call. `end`: the peer will send no more. */
export interface CallHandler {
  onHeaders(headers: HeaderList, end: boolean): void;
  onData(bytes: Bytes, end: boolean): void;
  onTrailers(headers: HeaderList): void;
  /** `code`: the HTTP/2 error code of a reset, undefined when the connection was lost. */
  onFailed(error: HoldfastError, code: number | undefined): void;
}

export interface RequestOptions {
  /** The request has no data and no trailers. */
  readonly end?: boolean;
  /** The peer gets flow-control credit only by `Call.credit`. */
  readonly holdCredit?: boolean;
}

export type SessionOptions = Pick<ClientOptions, 'streamWindow'> &
  Required<
    Pick<
      ClientOptions,
      'clock' | 'keepaliveMs' | 'keepaliveTimeoutMs' | 'maxQueued' | 'onHandlerError'
    >
  >;

/** How long to wait for the peer to close its side after we have closed ours. */
const LINGER_MS = 2_000;

/** A request. It waits in the session's queue until `start` opens its stream. */
export class Call {
  readonly handler: CallHandler;
  readonly #holdCredit: boolean;
  #stream: Stream | undefined;
  #cancelled = false;
  /** Headers and data, kept while the call waits in the queue. */
  headers: HeaderList;
  #waiting: Bytes[] | undefined;
  #end: boolean;

  constructor(headers: HeaderList, handler: CallHandler, options: RequestOptions) {
    this.headers = headers;
    this.handler = handler;
    this.#end = options.end ?? false;
    this.#holdCredit = options.holdCredit ?? false;
  }

  get cancelled(): boolean {
    return this.#cancelled;
  }

  /** Returns false if the call has finished or can no longer send. */
  sendData(bytes: Bytes, end = false): boolean {
    if (this.#stream) return this.#stream.sendData(bytes, end);
    if (this.#end || this.#cancelled) return false;
    this.#waiting ??= [];
    this.#waiting.push(bytes);
    this.#end = end;
    return true;
  }

  /** Data is queued. */
  get blocked(): boolean {
    return this.#stream ? this.#stream.blocked : (this.#waiting?.length ?? 0) > 0;
  }

  /** With `holdCredit`: allows the peer to send `bytes` more. */
  credit(bytes: number): void {
    this.#stream?.credit(bytes);
  }

  /** Cancels the call. Its handler won't receive any more events. */
  cancel(code: number = CANCEL): void {
    this.#cancelled = true;
    this.#stream?.reset(code);
    this.#waiting = undefined;
  }

  /** Opens the stream and sends what has been queued. */
  start(connection: Connection): void {
    const waiting = this.#waiting ?? [];
    const stream = connection.request(this.headers, this.#end && waiting.length === 0);
    stream.context = this.handler;
    stream.holdCredit = this.#holdCredit;
    this.#stream = stream;
    this.#waiting = undefined;
    waiting.forEach((bytes, i) => {
      stream.sendData(bytes, this.#end && i === waiting.length - 1);
    });
  }
}

/** The error for a stream that was reset, by the peer or for a protocol violation. */
function resetError(code: number): HoldfastError {
  const rejected = code === REFUSED_STREAM;
  const kind =
    code === ENHANCE_YOUR_CALM
      ? 'resource-exhausted'
      : code === CANCEL
        ? 'cancelled'
        : 'unavailable';
  return new HoldfastError(kind, `The stream was reset: ${errorName(code)}`, {
    outcome: rejected ? 'rejected' : 'unknown',
  });
}

function lostError(because: HoldfastError | undefined, code: number): HoldfastError {
  const outcome = code === REFUSED_STREAM ? 'rejected' : 'unknown';
  const message = because?.message ?? 'The connection was lost.';
  return new HoldfastError(because?.code ?? 'unavailable', message, { outcome, cause: because });
}

export class ClientSession {
  readonly connection: Connection;
  readonly #driver: SocketDriver;
  readonly #options: SessionOptions;
  readonly #clock: Clock;
  readonly #queue = new AsyncQueue<Call>();
  #pingedAtMs = -1;
  #cancelCheck: () => void = () => {};
  #closing = false;
  #lingering = false;
  /** Why the connection was lost, if known. */
  lostBecause: HoldfastError | undefined;
  readonly #ready: Deferred<void> = deferred();
  readonly #closed: Deferred<HoldfastError | undefined> = deferred();

  constructor(socket: Socket, options: SessionOptions) {
    this.#options = options;
    this.#clock = options.clock;
    const { streamWindow } = options;
    this.connection = new Connection('client', {
      handler: this.#streamHandler(),
      control: {
        onOutput: () => this.#driver.scheduleFlush(),
        onHandlerError: options.onHandlerError,
        onSettings: () => this.#ready.resolve(),
        onGoaway: (_last, code, debug) => this.#onGoaway(code, debug),
        onClosed: (fault) => {
          if (!fault) return;
          const text = `${errorName(fault.code)}: ${fault.reason}`;
          this.lostBecause ??= new HoldfastError('unavailable', text);
          // All calls have failed. Do not wait for a peer that violates the protocol to close its
          // socket.
          this.#finish();
        },
      },
      ...(streamWindow === undefined ? {} : { streamWindow }),
    });
    this.#driver = new SocketDriver(socket, this.connection, this.#clock, {
      onTurn: () => this.#onTurn(),
      onGone: () => {
        this.#cancelCheck();
        this.#finish();
      },
      onHandlerError: options.onHandlerError,
    });
    socket.on('error', (error) => {
      this.lostBecause ??= new HoldfastError('unavailable', adviceOn(error, socket), {
        cause: error,
      });
    });
    this.#ready.promise.catch(() => {});
    this.#driver.flush();
    this.#scheduleCheck();
  }

  /** Passes the events of streams to the handlers of their calls. */
  #streamHandler(): StreamHandler {
    const handlerOf = ({ context }: Stream): CallHandler => context as CallHandler;
    return {
      onHeaders: (stream, headers, end) => handlerOf(stream).onHeaders(headers, end),
      onData: (stream, bytes, end) => handlerOf(stream).onData(bytes, end),
      onTrailers: (stream, headers) => handlerOf(stream).onTrailers(headers),
      onReset: (stream, code) => {
        if (!this.connection.closed) handlerOf(stream).onFailed(resetError(code), code);
        else handlerOf(stream).onFailed(lostError(this.lostBecause, code), undefined);
      },
    };
  }

  /** Resolves when the peer's SETTINGS have arrived. Rejects when the connection is lost first. */
  get ready(): Promise<void> {
    return this.#ready.promise;
  }

  /** Resolves when the connection is closed, with an error unless `close` was called. */
  get closed(): Promise<HoldfastError | undefined> {
    return this.#closed.promise;
  }

  /**
   * Whether the session has stopped accepting calls, because it's closing or closed, or the peer
   * sent GOAWAY.
   */
  get isEnding(): boolean {
    return this.#closing || this.connection.isEnding;
  }

  get queued(): number {
    return this.#queue.size;
  }

  /**
   * Starts or queues a call. Throws with `outcome: 'rejected'` if the headers are malformed, the
   * queue is full, or the session has stopped accepting calls.
   */
  request(headers: HeaderList, handler: CallHandler, options: RequestOptions = {}): Call {
    if (this.isEnding) {
      throw new HoldfastError(
        'unavailable',
        this.lostBecause?.message ?? 'The connection is closed.',
      );
    }
    const call = new Call(headers, handler, options);
    if (this.queued === 0 && this.connection.canRequest) {
      call.start(this.connection);
      return call;
    }
    if (this.queued >= this.#options.maxQueued) {
      throw new HoldfastError(
        'resource-exhausted',
        `The connection is overloaded: ${this.queued} calls are already waiting for a stream.`,
      );
    }
    const problem = outgoingProblem(headers);
    if (problem) throw invalidArgument(problem);
    this.#queue.push(call);
    return call;
  }

  /** Call this after a complete request. Writes immediately if the peer is idle; see `EarlyFlush`. */
  sendAhead(): void {
    if (this.connection.earlyFlush.isPeerIdle) this.#driver.flush();
  }

  /** Stops accepting calls. Resolves once the open calls finish and the socket is closed. */
  async close(): Promise<void> {
    this.#closing = true;
    this.#onTurn();
    await this.#closed.promise;
  }

  /**
   * Closes the connection if it's been quiet for longer than keepalive allows. That happens when
   * there were no calls or the process was frozen, and a load balancer may have dropped the
   * connection by now.
   */
  discardIfSilent(): void {
    const { keepaliveMs, keepaliveTimeoutMs } = this.#options;
    const silentMs = this.#clock.now() - this.#driver.receivedAtMs;
    if (silentMs > 2 * keepaliveMs + keepaliveTimeoutMs)
      this.destroy(
        new HoldfastError(
          'unavailable',
          'The connection was closed because nothing was received for too long.',
        ),
      );
  }

  /** Closes the connection immediately. Open calls fail with this error. */
  destroy(error: HoldfastError = new HoldfastError('closed', 'The client was closed.')): void {
    this.lostBecause ??= error;
    this.#closing = true;
    this.connection.close();
    this.#driver.flush();
    this.#driver.destroy();
  }

  #onTurn(): void {
    const { connection } = this;
    while (this.queued > 0 && connection.canRequest) {
      const call = this.#queue.shift()!;
      if (!call.cancelled) this.#start(call);
    }
    if (connection.isEnding) this.#failQueued();
    const finished = connection.streams.size === 0 && this.queued === 0;
    if (finished && (this.#closing || connection.isEnding)) this.#driver.end();
    else if (connection.hasOutput && !this.#driver.blocked) this.#driver.scheduleFlush();
    if (this.#driver.ended) this.#linger();
  }

  /** May fail: the peer can lower its limit on headers while the call waits in the queue. */
  #start(call: Call): void {
    try {
      call.start(this.connection);
    } catch (error) {
      call.handler.onFailed(HoldfastError.from(error, 'rejected'), undefined);
    }
  }

  #onGoaway(code: number, debug: string): void {
    const reason = debug === '' ? errorName(code) : `${errorName(code)}: ${debug}`;
    this.lostBecause ??= new HoldfastError(
      'unavailable',
      `The server is closing the connection: ${reason}`,
    );
  }

  #failQueued(): void {
    for (let call = this.#queue.shift(); call; call = this.#queue.shift()) {
      if (call.cancelled) continue;
      call.handler.onFailed(lostError(this.lostBecause, REFUSED_STREAM), undefined);
    }
  }

  /** Idempotent, because promises only settle once and the first call empties the queue. */
  #finish(): void {
    this.#failQueued();
    const error = this.#closing && !this.lostBecause ? undefined : lostError(this.lostBecause, 0);
    this.#ready.reject(
      new HoldfastError(error?.code ?? 'closed', error?.message ?? 'The client was closed.', {
        cause: error,
      }),
    );
    this.#closed.resolve(error);
  }

  #linger(): void {
    if (this.#lingering) return;
    this.#lingering = true;
    this.#cancelCheck();
    const atMs = this.#clock.now() + LINGER_MS;
    this.#cancelCheck = this.#clock.wakeAt(atMs, () => this.#driver.destroy());
  }

  #scheduleCheck(): void {
    const everyMs = Math.min(this.#options.keepaliveMs, this.#options.keepaliveTimeoutMs) / 2;
    this.#cancelCheck = this.#clock.wakeAt(this.#clock.now() + everyMs, () => {
      if (this.#driver.ended) {
        this.#linger();
        return;
      }
      this.#scheduleCheck();
      this.#check(this.#clock.now());
    });
  }

  /**
   * Runs the keepalive check. A stalled peer won't respond to the ping, and its calls must not wait
   * forever.
   */
  #check(now: number): void {
    const { keepaliveMs, keepaliveTimeoutMs } = this.#options;
    const heardMs = this.#driver.receivedAtMs;
    if (this.#pingedAtMs >= 0 && heardMs < this.#pingedAtMs) {
      if (now - this.#pingedAtMs < keepaliveTimeoutMs) return;
      this.destroy(
        new HoldfastError('unavailable', "The server didn't respond to a keepalive ping."),
      );
      return;
    }
    this.#pingedAtMs = -1;
    if (now - heardMs < keepaliveMs) return;
    if (this.connection.streams.size === 0) return;
    this.#pingedAtMs = now;
    this.connection.ping();
  }
}

function adviceOn(error: NodeJS.ErrnoException & { reason?: string }, socket: Socket): string {
  // A server without TLS may also reset the connection. `alpnProtocol` is null until the handshake ends.
  const isReset =
    (socket as Partial<TLSSocket>).alpnProtocol === null && error.code === 'ECONNRESET';
  const advice = isReset ? 'check that the server uses TLS' : tlsAdvice(error);
  if (!advice) return error.message;
  return `The TLS handshake failed (${error.reason ?? error.message}): ${advice}`;
}
