/** The server side of a streaming gRPC call. */

import { type Bytes, EMPTY, endOf } from 'holdfast/internal';
import { AsyncQueue } from '../../../base/queue.ts';
import { MessageReader } from '../../grpc/message-reader.ts';
import { RESPONSE_HEADERS, type RequestHead } from '../../grpc/request.ts';
import { OK_TRAILERS } from '../../grpc/status.ts';
import type { Stream } from '../../http2/stream.ts';
import { decode, encodeFramed } from '../../messages/codec.ts';
import type { Method } from '../../messages/descriptor.ts';
import { isLong, memoryOfLists } from '../../messages/parts.ts';
import { OK } from '../../messages/status.ts';
import { inputKeyOf } from '../limits/client-group.ts';
import {
  CALL_IS_OVER,
  type CallOwner,
  ServerCall,
  SHORT_REQUEST_BYTES,
  tooMuchUnfinished,
} from './grpc-server-call.ts';
import { type Pieces, sendInParts, sendPieces } from './send-in-parts.ts';
import type { ServerSession } from './server-session.ts';

/**
 * The call ends when the returned promise settles. A handler that returns no promise must call `call.end` or
 * `call.fail`.
 */
export type StreamingHandler = (call: StreamCall) => void | Promise<void>;

export interface StreamRoute {
  readonly type: 'stream';
  readonly method: Method;
  readonly handle: StreamingHandler;
}

/** We stop giving the peer flow control credit while the queue holds more than this many bytes. */
const QUEUE_BYTES = 65_536;
/** The approximate memory of a call and its handler in addition to the stream. */
const CALL_BYTES = 4_096;
/** Estimated memory of a request in addition to its encoded size, which may be 0. */
const REQUEST_BYTES = 256;

/** A request of a stream is counted by its encoded size, so it must not decode into long lists. */
export const STREAM_FIELDS_MAX = 256;

/** The limit is low, because thousands of calls may send the same long message at the same time. */
const PIECES_BACKLOG_BYTES = 32_768;

/** A request waits in encoded form, because the decoded one can take many times the memory that is counted for it. */
interface Queued {
  message: Bytes;
}

/**
 * A call with a stream of requests or answers. `send` returns false when the peer reads too slowly:
 * wait for `drained` before sending more.
 */
export class StreamCall extends ServerCall {
  readonly #handle: StreamingHandler;
  readonly #reader: MessageReader;
  readonly #queue = new AsyncQueue<Queued>();
  #queuedBytes = 0;
  /** The size of the request that the handler took last, and may still use. */
  #takenBytes = 0;
  /** Bytes of the reader, the queue and the handler that are counted in the connection's budget. */
  #held = 0;
  /** `onLongRequest` has been called. It is called once per stream. */
  #isLong = false;
  /** When the first part of an incomplete message arrived; infinite without one. */
  #arrivingSinceMs = Number.POSITIVE_INFINITY;
  /** Received bytes that are not credited yet, because the queue was full. */
  #owed = 0;
  #isStarted = false;

  constructor(
    stream: Stream,
    session: ServerSession,
    head: RequestHead,
    route: StreamRoute,
    owner: CallOwner,
  ) {
    super(stream, session, head, route.method, owner);
    stream.holdCredit = true;
    this.#handle = route.handle;
    this.#reader = new MessageReader(owner.messageBytesMax);
  }

  /**
   * Starts the handler only when the first message or the end of the requests arrives, so that streams without a
   * message cost little.
   */
  #start(): void {
    if (this.#isStarted) return;
    this.#isStarted = true;
    try {
      if (!this.countBytesUntilEnd(CALL_BYTES)) throw tooMuchUnfinished();
      this.#handle(this)?.then(
        () => this.end(),
        (error: unknown) => this.fail(error),
      );
    } catch (error) {
      this.fail(error);
    }
  }

  // ─── in ──────────────────────────────────────────────────────────────────────────────────────

  /** Requests in order. Ends after the peer's last request, and throws when the peer cancels. */
  requests<Request extends object>(): AsyncIterable<Request> {
    return { [Symbol.asyncIterator]: () => this.#iterate<Request>() };
  }

  async *#iterate<Request extends object>(): AsyncGenerator<Request, void, void> {
    const { scheduler, socket } = this.session;
    let isFirst = true;
    for await (const queued of this.#queue) {
      // The first request never waits for a turn, because it costs no more than a unary call.
      if (isFirst) isFirst = false;
      else if (scheduler.isOverdue()) await scheduler.turn(inputKeyOf(socket), endOf(this));
      yield this.#take(queued) as Request;
    }
  }

  /** The next request, if it is available without waiting. In a loop over `requests`, this saves several promises. */
  nextRequestSync<Request extends object>(): Request | undefined {
    if (this.#queue.size === 0 || this.session.scheduler.isOverdue()) return undefined;
    return this.#take(this.#queue.shift()!) as Request;
  }

  #take(queued: Queued): object {
    const { message } = queued;
    // The suspended iterator still refers to the entry.
    queued.message = EMPTY;
    const bytes = message.length + REQUEST_BYTES;
    this.#queuedBytes -= bytes;
    this.#takenBytes = bytes;
    this.#noteHeld();
    if (this.#owed > 0 && this.#queuedBytes < QUEUE_BYTES) {
      this.stream.credit(this.#owed);
      this.#owed = 0;
    }
    try {
      return decode(this.method.request, message, STREAM_FIELDS_MAX);
    } catch (error) {
      this.fail(error);
      throw CALL_IS_OVER;
    }
  }

  protected get arrivingSinceMs(): number {
    return this.#arrivingSinceMs;
  }

  onData(bytes: Bytes, end: boolean): void {
    if (this.isOver) return;
    try {
      const reader = this.#reader;
      reader.push(bytes);
      for (let message = reader.next(); message !== undefined; message = reader.next()) {
        this.#arrivingSinceMs = Number.POSITIVE_INFINITY;
        this.#received(message);
        if (this.isOver) return;
      }
      if (reader.pending === 0) this.#arrivingSinceMs = Number.POSITIVE_INFINITY;
      else this.#arrivingSinceMs = Math.min(this.#arrivingSinceMs, this.session.receivedAtMs);
      this.#noteHeld();
      if (!this.#isLong && this.#held > SHORT_REQUEST_BYTES) {
        this.#isLong = true;
        this.owner.onLongRequest(this);
      }
      // Streams that hold little memory are exempt, so that leases are renewed while the client reads long answers.
      if (this.#held > SHORT_REQUEST_BYTES && !this.session.hasRoom(0)) throw tooMuchUnfinished();
    } catch (error) {
      this.fail(error);
      return;
    }
    if (this.#queuedBytes >= QUEUE_BYTES) this.#owed += bytes.length;
    else this.stream.credit(bytes.length);
    if (end) this.onEnd();
  }

  #noteHeld(): void {
    const kept = this.#reader.pending + this.#queuedBytes + this.#takenBytes;
    const held = this.isOver ? 0 : kept;
    if (held !== this.#held) this.session.countRequestBytes(held - this.#held);
    this.#held = held;
  }

  #received(message: Bytes): void {
    this.#start();
    if (this.isOver) return;
    this.#queuedBytes += message.length + REQUEST_BYTES;
    this.#queue.push({ message: new Uint8Array(message) });
  }

  onEnd(): void {
    if (this.isOver) return;
    try {
      this.#reader.end();
      this.#start();
      this.#queue.end();
    } catch (error) {
      this.fail(error);
    }
  }

  // ─── out ─────────────────────────────────────────────────────────────────────────────────────

  /** Returns true when more may be sent immediately. */
  send(response: object): boolean {
    if (this.isOver) return false;
    let framed: Bytes;
    try {
      framed = encodeFramed(this.method.response, response);
    } catch (error) {
      this.fail(error);
      return false;
    }
    return this.sendFramed(framed);
  }

  /** Sends one or more framed messages. The bytes must not change afterward. */
  sendFramed(framed: Bytes): boolean {
    if (this.isOver) return false;
    const { stream } = this;
    if (!stream.sentHeaders) stream.sendHeaders(RESPONSE_HEADERS);
    return stream.sendData(framed) && !stream.blocked;
  }

  /** Sends a response of any length. Resolves when the peer has read enough to send more. */
  async sendAndWait(response: object): Promise<void> {
    const { response: type } = this.method;
    if (isLong(type, response)) {
      const { answerBytes } = this;
      this.countAnswerBytes(answerBytes + memoryOfLists(type, response));
      await sendInParts(this, response);
      this.countAnswerBytes(answerBytes);
    } else if (!this.send(response)) await this.drained();
    await this.room();
  }

  /**
   * Sends one or more framed messages in pieces, as the peer reads them, and in turn with the long
   * messages of other calls. Send nothing else before the promise settles.
   */
  sendPieces(pieces: Pieces): Promise<void> {
    return sendPieces(this, pieces, PIECES_BACKLOG_BYTES);
  }

  /** Sent bytes that wait for flow control. */
  get backlog(): number {
    return this.stream.queuedBytes;
  }

  /** Resolves when the connection's backlog is small enough to send more, or when the call has ended. */
  async room(): Promise<void> {
    while (!this.isOver && this.session.isBacklogged) {
      await new Promise<void>((resolve) => this.whenWritable(resolve));
      // Thousands of calls may wake together. Resume them one by one, so that each sees the backlog of the earlier
      // ones.
      await this.session.scheduler.turn(this.session.queueKey, endOf(this));
    }
  }

  /** Ends the call with status OK. */
  end(): void {
    if (this.isOver) return;
    const { stream } = this;
    if (!stream.sentHeaders) stream.sendHeaders(RESPONSE_HEADERS);
    stream.sendTrailers(OK_TRAILERS);
    this.finish(OK);
  }

  protected override finish(code: number): void {
    super.finish(code);
    this.#noteHeld();
    // The stream keeps this call for as long as its last answer waits for flow control.
    this.#reader.clear();
    // The peer may still send on a call that has ended. These bytes are dropped, so credit them immediately.
    this.stream.holdCredit = false;
    this.#queue.clear();
    this.#queue.fail(CALL_IS_OVER);
  }
}
