/**
 * An HTTP/2 client or server connection (RFC 9113, RFC 7541), implemented as a state machine
 * without I/O. It behaves the same no matter how the input is chunked.
 *
 *   const connection = new Connection('server', { handler, control });
 *   connection.receive(chunk, now);             // calls the handlers, synchronously
 *   const bytes = connection.takeOutput();      // write them, then connection.giveBack(bytes)
 *
 * - `handler` receives stream events, and `control` receives connection events. Handlers can send
 *   while handling an event, but must not throw.
 * - A stream emits `onHeaders` once and then `onData` any number of times. It finishes with
 *   `onTrailers`, or with the `end` flag on `onHeaders` or `onData`. Alternatively, `onReset` can
 *   fire once at any point. No events follow `onReset` or our own `stream.reset()`. Every stream
 *   finishes in one of these ways, even if the connection is lost.
 * - `onReset` with REFUSED_STREAM means that the peer didn't process the request, because it was
 *   rejected, came after the peer's last stream, or was never sent. With any other code, the
 *   request may have been processed.
 * - To send, call `stream.sendHeaders(list, end)`, `sendData(bytes, end)`, or `sendTrailers(list)`.
 *   A client can open a stream with `request(headers, end)` while `canRequest` is true. Encodings
 *   are cached for frozen header lists.
 * - Calls that receive identical headers share one header list. You can use its identity as a cache
 *   key, but never modify it.
 * - Received data is a view of the chunk passed to `receive`, and is only valid until that buffer
 *   is reused.
 * - `control.onOutput` is called once per event loop turn if there's output that `receive` didn't
 *   cause.
 * - The `now` argument to `receive` is in milliseconds, and only affects rate limits.
 */

import { HoldfastError } from 'holdfast';
import { invalidArgument } from 'holdfast/backend';
import { type Bytes, EMPTY, utf8 } from 'holdfast/internal';
import { EarlyFlush } from './early-flush.ts';
import {
  CANCEL,
  ENHANCE_YOUR_CALM,
  type Fault,
  INTERNAL_ERROR,
  NO_ERROR,
  PROTOCOL_ERROR,
  REFUSED_STREAM,
} from './errors.ts';
import { PREFACE } from './frame.ts';
import { type HeaderList, listSize, outgoingProblem } from './headers.ts';
import { DEFAULT_LIMITS, type Limits } from './limits.ts';
import { BufferPool } from './output.ts';
import { Receiver } from './receiver.ts';
import { Sender } from './sender.ts';
import { encodeSettings, INITIAL_SETTINGS, type Settings, WINDOW_MAX } from './settings.ts';
import { Stream, type StreamHandler } from './stream.ts';
import { StreamTable } from './stream-table.ts';

export type Role = 'client' | 'server';

/** Receives the events of the connection, for the code that does the I/O. */
export interface ControlHandler {
  /** The peer has sent SETTINGS, for the first time or again. */
  onSettings?(settings: Settings): void;
  onPingAck?(payload: Bytes): void;
  onGoaway?(lastStream: number, code: number, debug: string): void;
  /** A handler threw during the close. At other times `receive` or `takeOutput` throws. */
  onHandlerError?(error: unknown): void;
  /** There is output to take, and `receive` is not running. */
  onOutput?(): void;
  /** `resetNext` resets a batch of the closed connection's streams and returns whether more remain. Default: a loop. */
  resetInTurns?(resetNext: () => boolean): void;
  /** The connection is closed, and its streams are or will be reset. `fault`: a violation by the peer. */
  onClosed?(fault: Fault | undefined): void;
}

export interface ConnectionOptions {
  readonly handler: StreamHandler;
  readonly control?: ControlHandler;
  readonly limits?: Partial<Limits>;
  /** Flow control: how much the peer may send ahead on one stream, and on all streams together. */
  readonly streamWindow?: number;
  readonly connectionWindow?: number;
  /** May be shared by several connections. */
  readonly buffers?: BufferPool;
}

const DEFAULT_STREAM_WINDOW = 262_144;
const DEFAULT_CONNECTION_WINDOW = 1_048_576;
const NO_PING: Bytes = new Uint8Array(8);
/** How many streams of a closed connection one call of `resetNext` resets. */
const RESETS_PER_TURN = 64;

export class Connection {
  readonly role: Role;
  readonly limits: Limits;
  readonly #handler: StreamHandler;
  readonly #control: ControlHandler;
  readonly #sender: Sender;
  readonly #receiver: Receiver;
  readonly streams: StreamTable = new StreamTable();
  readonly earlyFlush: EarlyFlush = new EarlyFlush();
  /** Our settings, as announced to the peer. */
  readonly settings: Settings;
  #peer: Settings = INITIAL_SETTINGS;

  #nextId = 1;
  /** The id of our first stream whose request has not been taken by `takeOutput`. */
  #firstUnsent = 1;
  #receiving = false;
  #announced = false;
  #closed = false;
  #fault: Fault | undefined;
  /** The last stream that the peer accepts, after a GOAWAY. */
  #peerLast = Number.POSITIVE_INFINITY;

  constructor(role: Role, options: ConnectionOptions) {
    this.role = role;
    this.limits = { ...DEFAULT_LIMITS, ...options.limits };
    this.#handler = options.handler;
    this.#control = options.control ?? {};
    this.settings = {
      ...INITIAL_SETTINGS,
      enablePush: role === 'server' ? 1 : 0,
      maxConcurrentStreams:
        role === 'server' ? this.limits.concurrentStreams : INITIAL_SETTINGS.maxConcurrentStreams,
      initialWindowSize: options.streamWindow ?? DEFAULT_STREAM_WINDOW,
      maxFrameSize: this.limits.frameBytes,
      maxHeaderListSize: this.limits.headerListBytes,
    };
    this.#sender = new Sender(
      {
        onSentEnd: (stream) => this.#sentEnd(stream),
        onSentAll: (stream) => this.#handler.onDrain?.(stream),
      },
      options.buffers ?? new BufferPool(),
    );
    const window = options.connectionWindow ?? DEFAULT_CONNECTION_WINDOW;
    this.#receiver = new Receiver(this, this.#handler, this.#sender, window);
    if (role === 'client') this.#sender.raw(PREFACE);
    this.#sender.settings(encodeSettings(this.settings));
    this.#receiver.openWindow();
  }

  // ─── state ───────────────────────────────────────────────────────────────────────────────────

  get closed(): boolean {
    return this.#closed;
  }

  /** The protocol violation for which we closed the connection, if any. */
  get fault(): Fault | undefined {
    return this.#fault;
  }

  get peerSettings(): Settings {
    return this.#peer;
  }

  /** The peer has sent its first SETTINGS, so it does speak HTTP/2. */
  get ready(): boolean {
    return this.#receiver.ready;
  }

  /** A frame, header block or preface has arrived in part. */
  get midFrame(): boolean {
    return this.#receiver.midFrame;
  }

  /** Complete frames received. If it does not change while `midFrame` is true, the peer stalls. */
  get framesReceived(): number {
    return this.#receiver.framesReceived;
  }

  /** The memory of a frame and a header block that have arrived in part. */
  get incompleteBytes(): number {
    return this.#receiver.heldBytes;
  }

  /** Bytes that wait for the transport or for flow control. */
  get buffered(): number {
    return this.#sender.buffered + this.#sender.queuedBytes;
  }

  /** Bytes of data that wait for flow control, on all streams together. */
  get queuedBytes(): number {
    return this.#sender.queuedBytes;
  }

  get hasOutput(): boolean {
    return this.#sender.buffered > 0;
  }

  /** The highest stream id that the peer has opened. */
  get peerHighest(): number {
    return this.#receiver.peerHighest;
  }

  /** Whether `request` may be called now. If not, and not `isEnding`, it may be possible later. */
  get canRequest(): boolean {
    return !this.isEnding && this.streams.size < this.#peer.maxConcurrentStreams;
  }

  /** This connection can never send a request again. */
  get isEnding(): boolean {
    return this.#closed || this.#nextId > this.#peerLast || this.#nextId > WINDOW_MAX;
  }

  // ─── bytes ───────────────────────────────────────────────────────────────────────────────────

  /** Returns the number of bytes consumed: the whole chunk, unless `isOverdue` returns true. */
  receive(chunk: Bytes, now: number, isOverdue?: () => boolean): number {
    if (this.#closed) return chunk.length;
    // Below, `slice` must copy and `subarray` must be fast. A Buffer does neither.
    const isPlain = chunk.constructor === Uint8Array;
    const bytes = isPlain ? chunk : new Uint8Array(chunk.buffer, chunk.byteOffset, chunk.length);
    let taken: number;
    this.#receiving = true;
    try {
      taken = this.#receiver.receive(bytes, now, isOverdue);
    } finally {
      this.#receiving = false;
    }
    if (this.#sender.buffered > this.limits.bufferedBytes) this.#overflow();
    return taken;
  }

  /** All pending output, or an empty array. The caller owns the buffer until `giveBack`. */
  takeOutput(): Bytes {
    this.#announced = false;
    this.#firstUnsent = this.#nextId;
    this.earlyFlush.flushed();
    return this.#sender.take();
  }

  /** Returns a buffer from `takeOutput` for reuse, after its bytes have been written. */
  giveBack(taken: Bytes): void {
    this.#sender.giveBack(taken);
  }

  // ─── streams ─────────────────────────────────────────────────────────────────────────────────

  /**
   * Opens a stream. Throws `resource-exhausted` or `closed` if `canRequest` is false, and
   * `invalid-argument` or `request-too-large` for headers that the peer would refuse.
   */
  request(headers: HeaderList, end = false): Stream {
    if (this.role !== 'client') throw new Error('a server makes no requests');
    if (this.isEnding)
      throw new HoldfastError('closed', 'this connection no longer accepts requests');
    if (!this.canRequest) {
      throw new HoldfastError('resource-exhausted', 'the peer allows no more open streams now');
    }
    this.#checkOutgoing(headers);
    if (listSize(headers) > this.#peer.maxHeaderListSize) {
      throw new HoldfastError('request-too-large', "the headers exceed the peer's limit");
    }
    const id = this.#nextId;
    this.#nextId += 2;
    const stream = new Stream(this, id, this.#peer.initialWindowSize, this.#receiver.initialWindow);
    stream.sentHeaders = true;
    this.streams.add(stream);
    this.#sender.beginRequest();
    this.#sender.headers(stream, headers, end);
    this.#announceOutput();
    return stream;
  }

  sendHeaders(stream: Stream, headers: HeaderList, end: boolean): boolean {
    if (!stream.canSend || this.#closed || stream.sentHeaders) return false;
    this.#checkOutgoing(headers);
    stream.sentHeaders = true;
    this.#sender.headers(stream, headers, end);
    this.#announceOutput();
    return true;
  }

  sendData(stream: Stream, bytes: Bytes, end: boolean): boolean {
    if (!stream.canSend || this.#closed || !stream.sentHeaders) return false;
    if (bytes.length === 0 && !end) return true;
    if (stream.queuedBesideLargest > this.limits.bufferedBytes) {
      this.#overflow();
      return false;
    }
    this.#sender.data(stream, bytes, end);
    this.#announceOutput();
    return true;
  }

  sendTrailers(stream: Stream, headers: HeaderList): boolean {
    if (!stream.canSend || this.#closed || !stream.sentHeaders) return false;
    this.#checkOutgoing(headers);
    this.#sender.trailers(stream, headers);
    this.#announceOutput();
    return true;
  }

  resetStream(stream: Stream, code: number): void {
    if (stream.state === 'closed' || this.#closed) return;
    this.#sender.resetStream(stream.id, code);
    this.#receiver.rememberReset(stream.id);
    this.retire(stream);
    this.#announceOutput();
  }

  creditStream(stream: Stream, bytes: number): void {
    const credited = Math.min(bytes, stream.held);
    if (credited <= 0 || this.#closed) return;
    stream.held -= credited;
    this.#receiver.credit(stream, credited);
    this.#announceOutput();
  }

  // ─── the connection as a whole ───────────────────────────────────────────────────────────────

  /** The peer answers with the same eight bytes, which are passed to `onPingAck`. */
  ping(payload: Bytes = NO_PING): void {
    if (this.#closed) return;
    this.#sender.ping(payload, false);
    this.#announceOutput();
  }

  /** First step of a graceful shutdown (section 6.8): asks the peer to open no new streams. */
  announceShutdown(): void {
    if (this.#closed || this.role === 'client') return;
    this.#sender.goaway(WINDOW_MAX, NO_ERROR, EMPTY);
    this.#announceOutput();
  }

  /** Second step of a graceful shutdown: refuses new streams. Open streams continue. */
  refuseNew(code: number = NO_ERROR, debug = ''): void {
    if (this.#closed) return;
    this.#receiver.refuseBeyond();
    this.#sender.goaway(this.#receiver.peerHighest, code, utf8(debug));
    this.#announceOutput();
  }

  /** Closes the connection: sends GOAWAY and resets all open streams. */
  close(code: number = NO_ERROR, debug = ''): void {
    this.#shutDown(code, debug, undefined);
  }

  /** Call this when the transport is closed, so that nothing more can be written. */
  transportClosed(): void {
    if (this.#closed) return;
    this.#sender.discard();
    this.#end(undefined, INTERNAL_ERROR);
  }

  /** Closes the connection because of a protocol violation or an internal error. */
  fail(code: number, reason: string): void {
    this.#shutDown(code, reason, { code, reason });
  }

  // ─── for the receiver ────────────────────────────────────────────────────────────────────────

  /** Whether we have ever opened a stream with this id. */
  opened(id: number): boolean {
    return id < this.#nextId;
  }

  admit(id: number, now: number, headerBytes: number): Stream {
    const stream = new Stream(this, id, this.#peer.initialWindowSize, this.#receiver.initialWindow);
    stream.receivedHeaders = true;
    stream.openedAtMs = now;
    this.streams.add(stream, headerBytes);
    return stream;
  }

  /** The peer has ended its side of the stream. */
  receivedEnd(stream: Stream): void {
    if (stream.state === 'open') stream.state = 'half-closed-remote';
    else if (stream.state === 'half-closed-local') this.retire(stream);
  }

  #sentEnd(stream: Stream): void {
    if (stream.state === 'open') {
      stream.state = 'half-closed-local';
      this.earlyFlush.requestCompleted();
    } else if (stream.state === 'half-closed-remote') {
      this.#receiver.floodLimits.finished();
      this.retire(stream);
    }
  }

  /** Removes a stream that was closed by both sides or by a reset. */
  retire(stream: Stream): void {
    this.#receiver.floodLimits.closed();
    if (stream.state === 'closed') return;
    this.earlyFlush.callEnded(stream.state === 'half-closed-local');
    stream.state = 'closed';
    this.streams.delete(stream.id);
    if (stream.queuedBytes > 0 || stream.queue.length > 0) this.#sender.forget(stream);
    if (stream.held > 0) {
      const { held } = stream;
      stream.held = 0;
      this.#receiver.credit(stream, held);
    }
  }

  /** Returns false if the new initial window makes the window of a stream too large. */
  applyPeerSettings(settings: Settings): boolean {
    const change = settings.initialWindowSize - this.#peer.initialWindowSize;
    this.#peer = settings;
    this.#sender.frameBytes = settings.maxFrameSize;
    this.#sender.encoder.limitTable(settings.headerTableSize);
    if (change === 0) return true;
    for (const stream of this.streams.all()) {
      stream.sendWindow += change;
      if (stream.sendWindow > WINDOW_MAX) return false;
      if (change > 0) this.#sender.schedule(stream);
    }
    return true;
  }

  settingsReceived(): void {
    this.#sender.settingsAck();
    this.#sender.pump();
    this.#control.onSettings?.(this.#peer);
  }

  pingAcknowledged(payload: Bytes): void {
    this.#control.onPingAck?.(payload);
  }

  goawayReceived(lastStream: number, code: number, debug: string): Fault | undefined {
    if (lastStream > this.#peerLast) {
      return { code: PROTOCOL_ERROR, reason: 'a GOAWAY raises the last stream of an earlier one' };
    }
    this.#peerLast = lastStream;
    if (this.role === 'client') {
      for (const stream of this.streams.all()) {
        if (stream.id <= lastStream) continue;
        this.retire(stream);
        this.#handler.onReset(stream, REFUSED_STREAM);
      }
    }
    this.#control.onGoaway?.(lastStream, code, debug);
    return undefined;
  }

  // ─── inside ──────────────────────────────────────────────────────────────────────────────────

  #checkOutgoing(headers: HeaderList): void {
    if (this.#sender.encoder.knows(headers)) return;
    const problem = outgoingProblem(headers);
    if (problem) throw invalidArgument(`invalid headers: ${problem}`);
  }

  /** Calls `onOutput`, at most once until the next `takeOutput`. */
  #announceOutput(): void {
    if (this.#receiving || this.#announced) return;
    this.#announced = true;
    this.#control.onOutput?.();
  }

  #overflow(): void {
    this.#sender.discard();
    this.fail(ENHANCE_YOUR_CALM, 'the peer reads too slowly: too much output is waiting');
  }

  #shutDown(code: number, reason: string, fault: Fault | undefined): void {
    if (this.#closed) return;
    // Unwritten requests are reported as never sent, so they must not be written now.
    this.#sender.withdrawRequests();
    this.#sender.goaway(this.#receiver.peerHighest, code, utf8(reason));
    this.#end(fault, fault ? code : CANCEL);
  }

  #end(fault: Fault | undefined, code: number): void {
    this.#closed = true;
    this.#fault = fault;
    this.#receiver.stop();
    const open = this.streams.all();
    this.streams.clear();
    for (const stream of open) {
      stream.state = 'closed';
      this.#sender.forget(stream);
    }
    let next = 0;
    const resetNext = (): boolean => {
      const from = next;
      next += RESETS_PER_TURN;
      for (const stream of open.slice(from, next)) this.#reportReset(stream, code);
      return next < open.length;
    };
    if (this.#control.resetInTurns && open.length > 0) this.#control.resetInTurns(resetNext);
    else while (resetNext());
    this.#control.onClosed?.(fault);
    this.#announceOutput();
  }

  #reportReset(stream: Stream, code: number): void {
    const unsent = this.role === 'client' && stream.id >= this.#firstUnsent;
    try {
      this.#handler.onReset(stream, unsent ? REFUSED_STREAM : code);
    } catch (error) {
      // The other streams still need their resets.
      this.#control.onHandlerError?.(error);
    }
  }
}
