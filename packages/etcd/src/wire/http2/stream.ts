/**
 * An HTTP/2 stream, with its state, flow control, and send methods.
 *
 * The states follow RFC 9113, section 5.1. We omit the reserved states because we don't support
 * server push, and we don't create objects for idle streams.
 */
import type { Bytes } from 'holdfast/internal';
import type { Connection } from './connection.ts';
import type { HeaderList } from './headers.ts';

/** Receives the events of streams. `end`: the peer will send no more on this stream. */
export interface StreamHandler {
  onHeaders(stream: Stream, headers: HeaderList, end: boolean): void;
  onData(stream: Stream, bytes: Bytes, end: boolean): void;
  /** The peer will send no more on this stream. */
  onTrailers(stream: Stream, headers: HeaderList): void;
  onReset(stream: Stream, code: number): void;
  /** All queued data of the stream has been written. */
  onDrain?(stream: Stream): void;
}

export type StreamState = 'open' | 'half-closed-local' | 'half-closed-remote' | 'closed';

export class Stream {
  readonly id: number;
  readonly #owner: Connection;
  state: StreamState = 'open';
  /** For the layer above. The connection never reads it. */
  context: unknown = undefined;
  /**
   * Backpressure. False: received bytes count as consumed when `onData` returns. True: the peer may
   * send more only after `credit`.
   */
  holdCredit = false;

  /** Bytes we may send. Negative after the peer has reduced its initial window. */
  sendWindow: number;
  /** Bytes the peer may still send. */
  receiveWindow: number;
  /** Bytes that were delivered to the handler and are not credited yet. */
  held = 0;
  /** Credited bytes that no WINDOW_UPDATE has announced yet. */
  unannounced = 0;

  /** The peer's content-length (-1 without one), and the content bytes received so far. */
  expectedBytes = -1;
  receivedBytes = 0;
  /** The peer's final headers have arrived. Only data and trailers may follow. */
  receivedHeaders = false;
  /** The time at which the peer opened the stream; see `Connection.receive`. */
  openedAtMs = 0;
  /** The memory of the request headers. Maintained by `StreamTable`. */
  headerBytes = 0;
  sentHeaders = false;
  sentData = false;

  /** Data that waits for flow control or buffer space, in order. */
  queue: Bytes[] = [];
  queuedBytes = 0;
  /** The largest piece since the queue was last empty. */
  largestQueued = 0;
  endQueued = false;
  trailersQueued: HeaderList | undefined = undefined;

  constructor(owner: Connection, id: number, sendWindow: number, receiveWindow: number) {
    this.#owner = owner;
    this.id = id;
    this.sendWindow = sendWindow;
    this.receiveWindow = receiveWindow;
  }

  get canSend(): boolean {
    return (
      (this.state === 'open' || this.state === 'half-closed-remote') &&
      !this.endQueued &&
      this.trailersQueued === undefined
    );
  }

  get canReceive(): boolean {
    return this.state === 'open' || this.state === 'half-closed-local';
  }

  /**
   * Whether the received bytes agree with the content-length. `last`: the peer has ended its side.
   */
  contentFits(last: boolean): boolean {
    if (this.expectedBytes < 0) return true;
    return last
      ? this.receivedBytes === this.expectedBytes
      : this.receivedBytes <= this.expectedBytes;
  }

  /**
   * All `send` methods do nothing and return false if the stream can no longer send. That isn't an
   * error, because a reset can arrive at any time. Throws `invalid-argument` if the headers are
   * invalid. Encodings are cached for frozen lists.
   */
  sendHeaders(headers: HeaderList, end = false): boolean {
    return this.#owner.sendHeaders(this, headers, end);
  }

  /**
   * Sends data, or queues it until flow control allows it; see `blocked` and `onDrain`. The bytes
   * must not change until they are sent.
   */
  sendData(bytes: Bytes, end = false): boolean {
    return this.#owner.sendData(this, bytes, end);
  }

  /** Ends our side of the stream, after all queued data. */
  sendTrailers(headers: HeaderList): boolean {
    return this.#owner.sendTrailers(this, headers);
  }

  /** Data is queued. Wait for `onDrain` before sending much more. */
  get blocked(): boolean {
    return this.queuedBytes > 0;
  }

  /**
   * Queued bytes without the largest piece since the queue was last empty: a single piece may have any size, so the
   * limit does not count it.
   */
  get queuedBesideLargest(): number {
    return this.queuedBytes - this.largestQueued;
  }

  /** Ends both sides immediately. There is no further event on this stream. */
  reset(code: number): void {
    this.#owner.resetStream(this, code);
  }

  /** With `holdCredit`: allows the peer to send `bytes` more. */
  credit(bytes: number): void {
    this.#owner.creditStream(this, bytes);
  }
}
