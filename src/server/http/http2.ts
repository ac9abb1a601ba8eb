/** Serves plain HTTP requests on HTTP/2 connections: all streams that are not gRPC. */
import type { Socket } from 'node:net';
import type { TLSSocket } from 'node:tls';
import { type Bytes, EMPTY, utf8 } from '../../base/bytes.ts';
import { AsyncQueue } from '../../base/collections/queue.ts';
import { type Deferred, deferred } from '../../base/deferred.ts';
import { HoldfastError } from '../../model/errors.ts';
import { INTERNAL_ERROR, NO_ERROR } from '../../wire/http2/errors.ts';
import { type HeaderList, headerValue } from '../../wire/http2/headers.ts';
import type { Stream, StreamHandler } from '../../wire/http2/stream.ts';
import type { ServerSession } from '../../wire/net/server/server-session.ts';
import type { Endpoints } from './endpoints.ts';
import { EXCHANGE_BYTES, type Exchange, type Fields } from './exchange.ts';

export interface Http2Options {
  readonly endpoints: Endpoints;
  /** Paths of gRPC methods. A request for one without gRPC's media type gets status 415. */
  readonly grpcPaths: ReadonlyMap<string, unknown>;
  readonly onFault: (error: unknown) => void;
}

/** Shared, because thousands of exchanges can end with one connection. */
const CLIENT_LEFT = new HoldfastError('cancelled', 'the client left');
/** Estimated memory overhead of a body chunk. Without it, chunks of one byte would evade the memory budget. */
const PART_BYTES = 200;

/** Handles the plain HTTP streams of one connection. */
export class PlainStreams implements StreamHandler {
  readonly session: ServerSession;
  readonly #options: Http2Options;

  constructor(session: ServerSession, options: Http2Options) {
    this.session = session;
    this.#options = options;
  }

  onHeaders(stream: Stream, headers: HeaderList, end: boolean): void {
    const { endpoints, grpcPaths, onFault } = this.#options;
    const exchange = new Http2Exchange(this, stream, headers);
    stream.context = exchange;
    if (end) exchange.bodyEnded();
    if (grpcPaths.has(exchange.target)) {
      exchange.head(415, {});
      exchange.end();
      return;
    }
    endpoints.handle(exchange).catch((error: unknown) => {
      onFault(error);
      exchange.destroy();
    });
  }

  onData(stream: Stream, bytes: Bytes, end: boolean): void {
    const exchange = exchangeOn(stream);
    exchange?.received(bytes);
    if (end) exchange?.bodyEnded();
  }

  onTrailers(stream: Stream): void {
    exchangeOn(stream)?.bodyEnded();
  }

  onReset(stream: Stream): void {
    exchangeOn(stream)?.abort();
  }

  onDrain(stream: Stream): void {
    exchangeOn(stream)?.drained();
  }
}

/** Returns undefined for a stream that was answered before it got an exchange. */
function exchangeOn({ context }: Stream): Http2Exchange | undefined {
  return context instanceof Http2Exchange ? context : undefined;
}

class Http2Exchange implements Exchange {
  readonly method: string;
  readonly target: string;
  readonly #streams: PlainStreams;
  readonly #stream: Stream;
  readonly #headers: HeaderList;
  readonly #body = new AsyncQueue<Bytes>();
  /** Created when it is used: most exchanges end without it. */
  #controller: AbortController | undefined;
  #room: Deferred<void> | undefined;
  /** The listeners of `onEnd`. They are cheaper than an `AbortSignal` for each waiting exchange. */
  #endListeners: Set<() => void> | undefined;
  #heldBytes = 0;
  #answerBytes = 0;
  /** The response is complete, but flow control may still hold back some of it. */
  #ended = false;
  #closed = false;

  constructor(streams: PlainStreams, stream: Stream, headers: HeaderList) {
    this.#streams = streams;
    this.#stream = stream;
    this.#headers = headers;
    this.method = headerValue(headers, ':method') ?? '';
    this.target = headerValue(headers, ':path') ?? '';
    // Credit is returned as the body is read, so the peer sends at most one window ahead.
    stream.holdCredit = true;
    this.countRequestBytes(EXCHANGE_BYTES);
  }

  get host(): string | undefined {
    return this.header(':authority') ?? this.header('host');
  }

  header(name: string): string | undefined {
    return headerValue(this.#headers, name);
  }

  get socket(): Socket {
    return this.#streams.session.socket;
  }

  get tls(): TLSSocket | undefined {
    return this.#streams.session.tls;
  }

  get address(): string {
    return this.#streams.session.remoteAddress;
  }

  get signal(): AbortSignal {
    this.#controller ??= new AbortController();
    if (this.#closed) this.#controller.abort(CLIENT_LEFT);
    return this.#controller.signal;
  }

  onEnd(listener: () => void): () => void {
    if (this.#closed) listener();
    else this.#endListeners = (this.#endListeners ?? new Set()).add(listener);
    return () => this.#endListeners?.delete(listener);
  }

  // ─── in ──────────────────────────────────────────────────────────────────────────────────────

  get body(): AsyncIterable<Uint8Array> {
    return { [Symbol.asyncIterator]: () => this.#parts() };
  }

  async *#parts(): AsyncGenerator<Uint8Array> {
    for await (const bytes of this.#body) {
      this.countRequestBytes(-PART_BYTES - bytes.length);
      this.#stream.credit(bytes.length);
      yield bytes;
    }
  }

  received(bytes: Bytes): void {
    // After the response, the rest of the request is discarded.
    if (this.#ended) {
      this.#stream.credit(bytes.length);
      return;
    }
    this.countRequestBytes(PART_BYTES + bytes.length);
    this.#body.push(bytes.slice());
  }

  bodyEnded(): void {
    this.#body.end();
  }

  countRequestBytes(bytes: number): boolean {
    const { session } = this.#streams;
    if (this.#closed) return false;
    this.#heldBytes += bytes;
    session.countRequestBytes(bytes);
    return session.hasRoom(0);
  }

  countAnswerBytes(bytes: number): void {
    if (this.#closed) return;
    this.#streams.session.countAnswerBytes(bytes - this.#answerBytes);
    this.#answerBytes = bytes;
  }

  turn(bytes: number): Promise<void> {
    const { session } = this.#streams;
    return session.budget.waitForTurn(session, bytes, this);
  }

  whenWritable(begin: () => void): void {
    const { session } = this.#streams;
    if (this.isOver || !session.isCongested) {
      begin();
      return;
    }
    const cancel = session.whenUncongested(() => {
      removeListener();
      begin();
    });
    const removeListener = this.onEnd(() => {
      cancel();
      begin();
    });
  }

  // ─── out ─────────────────────────────────────────────────────────────────────────────────────

  get headSent(): boolean {
    return this.#stream.sentHeaders;
  }

  get isOver(): boolean {
    return this.#closed || this.#ended;
  }

  head(status: number, fields: Fields): void {
    this.#stream.sendHeaders([[':status', String(status)], ...Object.entries(fields)]);
  }

  async write(text: string): Promise<void> {
    if (this.isOver || this.method === 'HEAD') return;
    this.#stream.sendData(utf8(text));
    if (!this.#stream.blocked) return;
    this.#room ??= deferred();
    await this.#room.promise;
  }

  end(text = ''): void {
    if (this.isOver) return;
    this.#ended = true;
    if (text !== '' && this.method !== 'HEAD') this.#stream.sendData(utf8(text));
    // `sendData` may have called `drained`, which finishes the stream.
    if (!this.#closed && !this.#stream.blocked) this.#finish();
  }

  destroy(): void {
    if (this.#closed) return;
    this.#stream.reset(INTERNAL_ERROR);
    this.abort();
  }

  drained(): void {
    this.#room?.resolve();
    this.#room = undefined;
    if (this.#ended && !this.#closed) this.#finish();
  }

  abort(): void {
    this.#close();
    this.#room?.resolve();
  }

  #finish(): void {
    const stream = this.#stream;
    stream.sendData(EMPTY, true);
    // Stops the rest of the request body.
    if (stream.canReceive) stream.reset(NO_ERROR);
    this.#close();
  }

  #close(): void {
    if (this.#closed) return;
    this.countAnswerBytes(0);
    this.#closed = true;
    for (const listener of this.#endListeners ?? []) listener();
    this.#streams.session.countRequestBytes(-this.#heldBytes);
    this.#body.fail(CLIENT_LEFT);
    this.#controller?.abort(CLIENT_LEFT);
  }
}
