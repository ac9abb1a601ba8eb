/**
 * The server side of a gRPC call, from the request headers to the final status. It also serves as
 * the handler's context.
 *
 * A call finishes exactly once, with one status, when its handler completes, the peer resets it, or
 * its deadline passes. Anything after that is ignored.
 */
import { setMaxListeners } from 'node:events';
import { HoldfastError } from 'holdfast';
import { type Bytes, type Deferred, deferred } from 'holdfast/internal';
import type { DeadlineSlot, Expiring } from '../../grpc/deadlines.ts';
import { MessageReader, wholeMessage } from '../../grpc/message-reader.ts';
import { RESPONSE_HEADERS, type RequestHead, trailersOnly } from '../../grpc/request.ts';
import { grpcError, OK_TRAILERS, statusFields } from '../../grpc/status.ts';
import { NO_ERROR } from '../../http2/errors.ts';
import { headerValue } from '../../http2/headers.ts';
import type { Stream } from '../../http2/stream.ts';
import { decode, encodeShort } from '../../messages/codec.ts';
import type { Method } from '../../messages/descriptor.ts';
import { memoryOfLists } from '../../messages/parts.ts';
import {
  CANCELLED,
  DEADLINE_EXCEEDED,
  INTERNAL,
  OK,
  RESOURCE_EXHAUSTED,
  statusOf,
  UNIMPLEMENTED,
} from '../../messages/status.ts';
import { sendInParts } from './send-in-parts.ts';
import type { ServerSession } from './server-session.ts';

/** Returns the response or a promise of it. */
export type UnaryHandler = (request: never, call: UnaryCall) => object | Promise<object>;

export interface UnaryRoute {
  readonly type: 'unary';
  readonly method: Method;
  readonly handle: UnaryHandler;
}

/** What a call needs from its server. */
export interface CallOwner {
  readonly messageBytesMax: number;
  readonly fieldsMax: number | undefined;
  /** Called when more than `SHORT_REQUEST_BYTES` of a request have arrived. Throws to refuse it. */
  onLongRequest(call: ServerCall): void;
  beforeHandler(call: ServerCall): Promise<void> | undefined;
  ended(call: ServerCall, code: number): void;
  handlerFailed(error: unknown): void;
}

/** The time limit for a request, or a message of a stream, to arrive completely. */
export const REQUEST_MS = 60_000;
/** `onLongRequest` is called for longer requests. */
export const SHORT_REQUEST_BYTES = 16_384;
/** Shared, because thousands of calls can end together, and an error records its stack. */
const PEER_CANCELLED = new HoldfastError('cancelled', 'the peer cancelled the call');
const DEADLINE_PASSED = grpcError(DEADLINE_EXCEEDED, 'context deadline exceeded');
const ARRIVED_TOO_SLOWLY = grpcError(DEADLINE_EXCEEDED, 'the request took too long to arrive');
export const CALL_IS_OVER: HoldfastError = new HoldfastError('cancelled', 'the call is over');
const TWO_REQUESTS = 'a unary call with more than one message';

export abstract class ServerCall implements Expiring {
  readonly stream: Stream;
  readonly session: ServerSession;
  readonly head: RequestHead;
  readonly method: Method;
  protected readonly owner: CallOwner;
  index: number | undefined = undefined;
  deadlineSlot: DeadlineSlot | undefined = undefined;
  /** By the server's clock; undefined without a deadline. */
  deadlineAtMs: number | undefined = undefined;
  /** When the headers arrived. */
  startedAtMs = 0;
  #controller: AbortController | undefined = undefined;
  #isOver = false;
  #answerBytes = 0;
  #lastingBytes = 0;
  #resumeNow: (() => void) | undefined = undefined;
  #drained: Deferred<void> | undefined = undefined;
  #abortedBy: HoldfastError | undefined = undefined;

  constructor(
    stream: Stream,
    session: ServerSession,
    head: RequestHead,
    method: Method,
    owner: CallOwner,
  ) {
    this.stream = stream;
    this.session = session;
    this.head = head;
    this.method = method;
    this.owner = owner;
  }

  /** The first value of a header. `name` must be lower case. */
  header(name: string): string | undefined {
    return headerValue(this.head.headers, name);
  }

  /** The call has ended; nothing can be sent. */
  get isOver(): boolean {
    return this.#isOver;
  }

  /** Aborted when the peer cancels, the connection is lost, or the call fails. */
  get signal(): AbortSignal {
    if (!this.#controller) {
      this.#controller = new AbortController();
      // Each watch of a stream adds a listener.
      setMaxListeners(0, this.#controller.signal);
      if (this.#abortedBy) this.#controller.abort(this.#abortedBy);
    }
    return this.#controller.signal;
  }

  /** Ends the call with the status of the error. */
  fail(error: unknown): void {
    if (this.#isOver) return;
    if (!HoldfastError.is(error)) this.owner.handlerFailed(error);
    const status = statusOf(error);
    const { stream } = this;
    if (stream.sentHeaders) stream.sendTrailers(statusFields(status));
    else stream.sendHeaders(trailersOnly(status), true);
    // The handler may still run, as after a truncated message.
    this.abort(HoldfastError.is(error) ? error : CALL_IS_OVER);
    this.finish(status.code);
  }

  onDeadline(): void {
    this.fail(DEADLINE_PASSED);
  }

  /** The peer has reset the stream, or the connection is closed. */
  onReset(): void {
    if (this.#isOver) return;
    this.abort(PEER_CANCELLED);
    this.finish(CANCELLED);
  }

  abstract onData(bytes: Bytes, end: boolean): void;
  abstract onEnd(): void;

  /** When the first bytes of an incomplete request arrived; infinite without one. */
  protected abstract get arrivingSinceMs(): number;

  /** Called every few seconds. */
  onCheck(now: number): void {
    if (this.isOver || now - this.arrivingSinceMs < REQUEST_MS) return;
    this.fail(ARRIVED_TOO_SLOWLY);
  }

  /** Resolves when all sent data has left the stream's queue. Rejects when the call ends first. */
  drained(): Promise<void> {
    if (this.#isOver) return Promise.reject(CALL_IS_OVER);
    // On a closed connection the call ends soon. A handler that sends in a loop must wait for that.
    if (!this.stream.blocked && !this.session.connection.closed) return Promise.resolve();
    this.#drained ??= deferred();
    return this.#drained.promise;
  }

  get answerBytes(): number {
    return this.#answerBytes;
  }

  /** Sets the memory that the budget counts for this call's answer. */
  countAnswerBytes(bytes: number): void {
    if (this.#isOver) return;
    const counted = this.session.budget.cappedAnswerBytes(bytes);
    this.session.countAnswerBytes(counted - this.#answerBytes);
    this.#answerBytes = counted;
  }

  /**
   * Counts memory that is held until the call ends. A negative number releases it earlier. Returns
   * false if the connection holds too much.
   */
  countBytesUntilEnd(bytes: number): boolean {
    if (this.#isOver) return false;
    this.#lastingBytes += bytes;
    this.session.countBytesUntilEnd(bytes);
    return this.session.budget.allowsLasting(this.session.lastingBytes);
  }

  /** Calls `send` when the connection may send more, or when the call ends. Only one callback may wait at a time. */
  whenWritable(send: () => void): void {
    this.#suspend(send, (resume) => this.session.whenWritable(resume));
  }

  /** Calls `begin` when the connection may begin more calls, or when the call ends. */
  protected whenUncongested(begin: () => void): void {
    this.#suspend(begin, (resume) => this.session.whenUncongested(resume));
  }

  /**
   * Returns a promise if the peer has too many unread answers, not counting that of this call. It resolves when the
   * peer has read them, or when the call ends. Meanwhile this call's answer does not count against the budget.
   */
  whenAnswersRead(): Promise<void> | undefined {
    if (this.#isOver || !this.session.hasTooManyAnswers(this.#answerBytes)) return undefined;
    this.countAnswerBytes(0);
    return new Promise((resolve) => this.whenUncongested(resolve));
  }

  #suspend(resume: () => void, wait: (resume: () => void) => () => void): void {
    if (this.#isOver) return;
    const cancel = wait(() => {
      this.#resumeNow = undefined;
      resume();
    });
    this.#resumeNow = () => {
      cancel();
      resume();
    };
  }

  /** All queued data has been written. */
  onDrain(): void {
    this.#drained?.resolve();
    this.#drained = undefined;
    if (this.#isOver) this.#closeStream();
  }

  protected abort(error: HoldfastError): void {
    this.#abortedBy ??= error;
    this.#controller?.abort(error);
  }

  protected finish(code: number): void {
    if (this.#isOver) return;
    if (this.#answerBytes > 0) this.countAnswerBytes(0);
    if (this.#lastingBytes > 0) this.countBytesUntilEnd(-this.#lastingBytes);
    this.#isOver = true;
    if (this.stream.held > 0) this.stream.credit(this.stream.held);
    this.#closeStream();
    this.owner.ended(this, code);
    this.#resumeNow?.();
    this.#resumeNow = undefined;
    if (!this.#drained) return;
    this.#drained.promise.catch(() => {});
    this.#drained.reject(CALL_IS_OVER);
    this.#drained = undefined;
  }

  /** Resets the stream once our side is written, because the rest of the request is not needed. */
  #closeStream(): void {
    const { stream } = this;
    if (stream.canReceive && !stream.blocked && !stream.trailersQueued) stream.reset(NO_ERROR);
  }
}

/** A call with one request and one answer. */
export class UnaryCall extends ServerCall {
  readonly #route: UnaryRoute;
  #reader: MessageReader | undefined = undefined;
  #message: Bytes | undefined = undefined;
  #held = 0;
  #dispatched = false;

  constructor(
    stream: Stream,
    session: ServerSession,
    head: RequestHead,
    route: UnaryRoute,
    owner: CallOwner,
  ) {
    super(stream, session, head, route.method, owner);
    this.#route = route;
  }

  protected get arrivingSinceMs(): number {
    return this.#dispatched ? Number.POSITIVE_INFINITY : this.startedAtMs;
  }

  onData(bytes: Bytes, end: boolean): void {
    if (this.isOver || this.#dispatched) return;
    if (end && !this.#reader) {
      const whole = wholeMessage(bytes, this.owner.messageBytesMax);
      if (whole) {
        this.#dispatch(whole);
        return;
      }
    }
    try {
      this.#gather(bytes);
    } catch (error) {
      this.fail(error);
      return;
    }
    if (end) this.onEnd();
  }

  onEnd(): void {
    if (this.isOver || this.#dispatched) return;
    try {
      this.#reader?.end();
      if (!this.#message) throw grpcError(INTERNAL, 'the call has no message');
    } catch (error) {
      this.fail(error);
      return;
    }
    this.#dispatch(this.#message);
  }

  async #replyInParts(response: object): Promise<void> {
    try {
      this.countAnswerBytes(memoryOfLists(this.method.response, response));
      await sendInParts(this, response);
      if (this.isOver) return;
      this.stream.sendTrailers(OK_TRAILERS);
      this.finish(OK);
    } catch (error) {
      this.fail(error);
    }
  }

  #replyFramed(framed: Bytes): void {
    const { stream } = this;
    stream.sendHeaders(RESPONSE_HEADERS);
    stream.sendData(framed);
    stream.sendTrailers(OK_TRAILERS);
    this.finish(OK);
  }

  protected override finish(code: number): void {
    this.#release();
    super.finish(code);
  }

  #gather(bytes: Bytes): void {
    this.#reader ??= new MessageReader(this.owner.messageBytesMax);
    this.#hold(bytes.length);
    const reader = this.#reader;
    reader.push(bytes);
    for (let message = reader.next(); message !== undefined; message = reader.next()) {
      if (this.#message) throw grpcError(UNIMPLEMENTED, TWO_REQUESTS);
      this.#message = message.slice();
    }
  }

  #hold(bytes: number): void {
    if (!this.session.hasRoom(bytes)) throw tooMuchUnfinished();
    const isShort = this.#held <= SHORT_REQUEST_BYTES;
    this.#held += bytes;
    this.session.countRequestBytes(bytes);
    if (isShort && this.#held > SHORT_REQUEST_BYTES) this.owner.onLongRequest(this);
  }

  #release(): void {
    if (this.#held > 0) this.session.countRequestBytes(-this.#held);
    this.#held = 0;
    this.#reader = undefined;
    this.#message = undefined;
  }

  #dispatch(bytes: Bytes): void {
    this.#dispatched = true;
    // A few bytes of input can complete many long requests, whose other parts have arrived earlier.
    const isLate = bytes === this.#message && this.session.scheduler.isOverdue();
    if (isLate || this.session.isCongested) this.#startWhenUncongested(bytes);
    else this.#begin(bytes);
  }

  /** Waits for the connection's next turn, and until the peer has read enough of its earlier answers. */
  #startWhenUncongested(bytes: Bytes): void {
    try {
      const own = this.#keep(bytes);
      this.whenUncongested(() => this.#begin(own));
    } catch (error) {
      this.fail(error);
    }
  }

  /** Keeps a request that has to wait, and counts its memory. */
  #keep(bytes: Bytes): Bytes {
    this.#reader = undefined;
    if (bytes === this.#message) return bytes;
    this.#hold(bytes.length);
    this.#message = bytes.slice();
    return this.#message;
  }

  #begin(bytes: Bytes): void {
    if (this.isOver) return;
    const { method, handle } = this.#route;
    try {
      const waiting = this.owner.beforeHandler(this);
      if (waiting) {
        waiting.then(
          () => this.#message && this.#startWhenUncongested(this.#message),
          (error: unknown) => this.fail(error),
        );
        this.#keep(bytes);
        return;
      }
      const request = decode(method.request, bytes, this.owner.fieldsMax) as never;
      this.#release();
      // The decoded request has copies of the bytes, and the handler may keep it until the call ends.
      this.countBytesUntilEnd(bytes.length);
      // Check before the handler runs. After that, the client would mistake an executed call for a refused one.
      if (!this.session.hasRoom(0)) throw tooMuchUnfinished();
      this.#settle(handle(request, this));
    } catch (error) {
      this.fail(error);
    }
  }

  #settle(result: object | Promise<object>): void {
    if (isPromise(result)) {
      result.then(
        (response) => this.#reply(response),
        (error: unknown) => this.fail(error),
      );
    } else this.#reply(result);
  }

  /** Sends the response and ends the call. */
  #reply(response: object): void {
    if (this.isOver) return;
    try {
      const framed = encodeShort(this.method.response, response);
      if (framed) this.#replyFramed(framed);
      else void this.#replyInParts(response);
    } catch (error) {
      this.fail(error);
    }
  }
}

export function tooMuchUnfinished(): HoldfastError {
  return grpcError(RESOURCE_EXHAUSTED, 'too many unfinished requests on this connection');
}

function isPromise(value: object | Promise<object>): value is Promise<object> {
  return typeof (value as Partial<Promise<object>>).then === 'function';
}
