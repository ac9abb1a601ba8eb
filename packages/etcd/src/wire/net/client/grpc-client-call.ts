/**
 * The client side of a gRPC call, from the request to the final status.
 *
 * A call finishes exactly once. If it fails, the error's `outcome` is `rejected` when the call
 * definitely changed nothing (it was read-only, never sent, or rejected by the server), and
 * `unknown` otherwise.
 */

import { HoldfastError } from 'holdfast';
import { abortError } from 'holdfast/backend';
import { type Bytes, EMPTY, onAbort } from 'holdfast/internal';
import { AsyncQueue } from '../../../base/queue.ts';
import type { DeadlineSlot, Expiring } from '../../grpc/deadlines.ts';
import { MessageReader, wholeMessage } from '../../grpc/message-reader.ts';
import {
  NO_MESSAGE,
  NO_TRAILERS,
  readResponse,
  readTrailers,
  TWO_MESSAGES,
} from '../../grpc/response.ts';
import type { HeaderList } from '../../http2/headers.ts';
import { decode, encodeFramed } from '../../messages/codec.ts';
import type { Method } from '../../messages/descriptor.ts';
import { type CallEffect, errorOf, OK, type RpcStatus } from '../../messages/status.ts';
import type { Call, CallHandler } from './client-session.ts';

/** What a call needs from its client. */
export interface ClientOwner {
  readonly messageBytesMax: number;
  ended(call: ClientCall): void;
}

export abstract class ClientCall implements CallHandler, Expiring {
  readonly method: Method;
  readonly effect: CallEffect;
  protected readonly owner: ClientOwner;
  index: number | undefined = undefined;
  deadlineSlot: DeadlineSlot | undefined = undefined;
  /** The HTTP/2 call; undefined until the client is connected. */
  protected call: Call | undefined = undefined;
  #isOver = false;
  #unwatch: (() => void) | undefined = undefined;

  constructor(method: Method, effect: CallEffect, owner: ClientOwner) {
    this.method = method;
    this.effect = effect;
    this.owner = owner;
  }

  get isOver(): boolean {
    return this.#isOver;
  }

  /** Called when the request has a stream, or waits for one in the session's queue. */
  attach(call: Call): void {
    this.call = call;
  }

  watch(signal: AbortSignal): void {
    const giveUp = () => this.giveUp(abortError(signal, this.openOutcome()));
    // Many calls may share the signal, and Node.js warns of a leak at its eleventh listener.
    if (signal.aborted) giveUp();
    else this.#unwatch = onAbort(signal, giveUp);
  }

  onDeadline(): void {
    const outcome = this.openOutcome();
    this.giveUp(
      new HoldfastError('deadline-exceeded', "The server didn't respond in time.", { outcome }),
    );
  }

  /**
   * The outcome to report when there's no response. A call that never reached a connection had no
   * effect.
   */
  protected openOutcome(): 'rejected' | 'unknown' {
    return this.call === undefined || this.effect === 'read' ? 'rejected' : 'unknown';
  }

  /** Cancels the call with this error. */
  giveUp(error: HoldfastError): void {
    if (this.isOver) return;
    this.call?.cancel();
    this.fail(error);
  }

  /** Cancels the call because a response is unusable. The server may have executed the call nevertheless. */
  protected giveUpOnResponse(error: unknown): void {
    const cause = HoldfastError.from(error);
    const { code, message, details } = cause;
    const outcome = this.openOutcome();
    this.giveUp(new HoldfastError(code, message, { ...details, outcome, cause }));
  }

  /** Fails the call and returns false if the response has ended in the middle of a message. */
  protected checkComplete(reader: MessageReader | undefined): boolean {
    try {
      reader?.end();
      return true;
    } catch (error) {
      this.giveUpOnResponse(error);
      return false;
    }
  }

  onHeaders(headers: HeaderList, end: boolean): void {
    if (this.isOver) return;
    const head = readResponse(headers, end);
    if (head.type === 'open') return;
    if (!end) this.call?.cancel();
    this.finished(head.status);
  }

  onTrailers(trailers: HeaderList): void {
    if (!this.isOver) this.finished(readTrailers(trailers));
  }

  onFailed(error: HoldfastError): void {
    if (this.isOver) return;
    const harmless = this.effect === 'read' && error.outcome === 'unknown';
    this.fail(harmless ? new HoldfastError(error.code, error.message, { cause: error }) : error);
  }

  abstract onData(bytes: Bytes, end: boolean): void;
  /** Called with the status of the call. */
  protected abstract finished(status: RpcStatus): void;
  abstract fail(error: HoldfastError): void;

  protected statusError(status: RpcStatus): HoldfastError {
    return errorOf(status, this.effect);
  }

  /** Called once, before the caller gets the result. */
  protected close(): void {
    this.#isOver = true;
    this.#unwatch?.();
    this.owner.ended(this);
  }
}

/** A call with one response. */
export class UnaryClientCall extends ClientCall {
  readonly #resolve: (response: never) => void;
  readonly #reject: (error: HoldfastError) => void;
  #response: object | undefined = undefined;
  #reader: MessageReader | undefined = undefined;

  constructor(
    method: Method,
    effect: CallEffect,
    owner: ClientOwner,
    resolve: (response: never) => void,
    reject: (error: HoldfastError) => void,
  ) {
    super(method, effect, owner);
    this.#resolve = resolve;
    this.#reject = reject;
  }

  onData(bytes: Bytes, end: boolean): void {
    if (this.isOver) return;
    try {
      const whole =
        this.#reader === undefined ? wholeMessage(bytes, this.owner.messageBytesMax) : undefined;
      if (whole) this.#received(whole);
      else this.#gather(bytes);
    } catch (error) {
      this.giveUpOnResponse(error);
      return;
    }
    if (end) this.finished(NO_TRAILERS);
  }

  #gather(bytes: Bytes): void {
    this.#reader ??= new MessageReader(this.owner.messageBytesMax);
    const reader = this.#reader;
    reader.push(bytes);
    for (let message = reader.next(); message !== undefined; message = reader.next()) {
      this.#received(message);
    }
  }

  #received(message: Bytes): void {
    if (this.#response) throw errorOf(TWO_MESSAGES, this.effect);
    this.#response = decode(this.method.response, message);
  }

  protected finished(status: RpcStatus): void {
    if (status.code !== OK) this.fail(this.statusError(status));
    else if (!this.#response) this.fail(this.statusError(NO_MESSAGE));
    else if (this.checkComplete(this.#reader)) {
      this.close();
      this.#resolve(this.#response as never);
    }
  }

  fail(error: HoldfastError): void {
    if (this.isOver) return;
    this.close();
    this.#reject(error);
  }
}

interface Arrived {
  readonly response: object;
  readonly bytes: number;
}

/**
 * We stop giving the server flow control credit while the queue holds more than this many bytes.
 */
const QUEUE_BYTES = 262_144;

/** Receives responses directly, without a queue. `onEnd` is called once, last. */
export interface ClientListener<Response> {
  onMessage(response: Response): void;
  /** Undefined: the server ended the call with status OK. */
  onEnd(error: HoldfastError | undefined): void;
}

/**
 * A streaming call. The caller gets responses by iterating `responses`, which throws when the call
 * fails, or through a listener. `send` returns false when the server reads too slowly.
 */
export class StreamClientCall<
  Request extends object = object,
  Response extends object = object,
> extends ClientCall {
  readonly #queue = new AsyncQueue<Arrived>();
  #queuedBytes = 0;
  #owed = 0;
  readonly #listener: ClientListener<Response> | undefined;
  #reader: MessageReader | undefined = undefined;
  /** Messages that wait for the connection. */
  #unsent: Bytes[] = [];
  #halfClosed = false;

  constructor(
    method: Method,
    effect: CallEffect,
    owner: ClientOwner,
    listener: ClientListener<Response> | undefined,
  ) {
    super(method, effect, owner);
    this.#listener = listener;
  }

  override attach(call: Call): void {
    super.attach(call);
    const unsent = this.#unsent;
    this.#unsent = [];
    for (const framed of unsent) call.sendData(framed);
    if (this.#halfClosed) call.sendData(EMPTY, true);
  }

  /** Returns true when more may be sent immediately, and false when the call is over. */
  send(request: Request): boolean {
    if (this.isOver || this.#halfClosed) return false;
    const framed = encodeFramed(this.method.request, request);
    if (!this.call) {
      this.#unsent.push(framed);
      return false;
    }
    return this.call.sendData(framed) && !this.call.blocked;
  }

  /** Ends the stream of requests. Responses may still arrive. */
  halfClose(): void {
    if (this.isOver || this.#halfClosed) return;
    this.#halfClosed = true;
    this.call?.sendData(EMPTY, true);
  }

  /** Cancels the call. Iterators yield the responses that have arrived, then throw `cancelled`. */
  cancel(): void {
    this.giveUp(
      new HoldfastError('cancelled', 'The call was canceled.', { outcome: this.openOutcome() }),
    );
  }

  responses(): AsyncIterable<Response> {
    return { [Symbol.asyncIterator]: () => this.#iterate() };
  }

  async *#iterate(): AsyncGenerator<Response, void, void> {
    try {
      for await (const { response, bytes } of this.#queue) {
        this.#queuedBytes -= bytes;
        if (this.#owed > 0 && this.#queuedBytes < QUEUE_BYTES) {
          this.call?.credit(this.#owed);
          this.#owed = 0;
        }
        yield response as Response;
      }
    } finally {
      // The caller has left the loop. An open call would occupy its stream forever.
      this.cancel();
    }
  }

  onData(bytes: Bytes, end: boolean): void {
    if (this.isOver) return;
    try {
      this.#reader ??= new MessageReader(this.owner.messageBytesMax);
      const reader = this.#reader;
      reader.push(bytes);
      for (let message = reader.next(); message !== undefined; message = reader.next()) {
        this.#received(decode(this.method.response, message) as Response, message.length);
        if (this.isOver) return;
      }
    } catch (error) {
      this.giveUpOnResponse(error);
      return;
    }
    if (this.#queuedBytes < QUEUE_BYTES) this.call?.credit(bytes.length);
    else this.#owed += bytes.length;
    if (end) this.finished(NO_TRAILERS);
  }

  #received(response: Response, bytes: number): void {
    if (this.#listener) this.#listener.onMessage(response);
    else {
      this.#queuedBytes += bytes;
      this.#queue.push({ response, bytes });
    }
  }

  protected finished(status: RpcStatus): void {
    if (status.code !== OK) {
      this.fail(this.statusError(status));
      return;
    }
    if (!this.checkComplete(this.#reader)) return;
    this.close();
    this.#queue.end();
    this.#listener?.onEnd(undefined);
  }

  fail(error: HoldfastError): void {
    if (this.isOver) return;
    this.close();
    this.#queue.fail(error);
    this.#listener?.onEnd(error);
  }

  protected override close(): void {
    super.close();
    // The stream stays open as long as our side is open, so reset it.
    if (!this.#halfClosed) this.call?.cancel();
  }
}
