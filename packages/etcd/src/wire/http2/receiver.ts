/**
 * The receiving half of a connection. Processes frames, and responds to a protocol violation by
 * resetting the stream or closing the connection.
 *
 * Each frame handler returns a fault if the connection has to be closed, and undefined otherwise.
 */
import { type Bytes, getUint32, text } from 'holdfast/internal';
import { BlockAssembler } from './block-assembler.ts';
import type { Connection } from './connection.ts';
import {
  COMPRESSION_ERROR,
  ENHANCE_YOUR_CALM,
  type Fault,
  FLOW_CONTROL_ERROR,
  FRAME_SIZE_ERROR,
  floodError,
  frameSizeError,
  PROTOCOL_ERROR,
  protocolError,
  REFUSED_STREAM,
  STREAM_CLOSED,
  windowOverflow,
} from './errors.ts';
import { FloodLimits } from './flood-limits.ts';
import {
  ACK,
  CONTINUATION,
  DATA,
  END_HEADERS,
  END_STREAM,
  GOAWAY,
  HEADERS,
  PADDED,
  PING,
  PRIORITY,
  PUSH_PROMISE,
  RST_STREAM,
  SETTINGS,
  WINDOW_UPDATE,
  WITH_PRIORITY,
} from './frame.ts';
import { FrameAssembler, type FrameSink } from './frame-assembler.ts';
import { checkRequest, checkResponse, checkTrailers } from './headers.ts';
import type { HeaderBlock } from './hpack/decode.ts';
import { ReceiveWindow } from './receive-window.ts';
import { RecentResets } from './recent-resets.ts';
import type { Sender } from './sender.ts';
import { ENTRY_BYTES, entryFault, INITIAL_SETTINGS, readEntries, WINDOW_MAX } from './settings.ts';
import type { Stream, StreamHandler } from './stream.ts';

const DEBUG_BYTES_MAX = 256;

type Err = Fault | undefined;

export class Receiver implements FrameSink {
  readonly #connection: Connection;
  readonly #handler: StreamHandler;
  readonly #sender: Sender;
  readonly #frames: FrameAssembler;
  readonly #blocks: BlockAssembler;
  readonly #window: ReceiveWindow;
  readonly #recentResets = new RecentResets();
  readonly floodLimits: FloodLimits;
  readonly #isServer: boolean;
  /** The peer's first SETTINGS have arrived. */
  ready = false;
  /** The peer has acknowledged our SETTINGS. */
  #acknowledged = false;
  #refusing = false;
  peerHighest = 0;
  framesReceived = 0;
  /** The initial window of streams. Our setting applies only after the peer has acknowledged it. */
  initialWindow: number = INITIAL_SETTINGS.initialWindowSize;

  constructor(connection: Connection, handler: StreamHandler, sender: Sender, window: number) {
    const { limits, role } = connection;
    this.#connection = connection;
    this.#handler = handler;
    this.#sender = sender;
    this.#isServer = role === 'server';
    this.#frames = new FrameAssembler(this, limits.frameBytes, this.#isServer);
    this.#blocks = new BlockAssembler(limits);
    this.#window = new ReceiveWindow(window);
    this.floodLimits = new FloodLimits(limits);
  }

  get midFrame(): boolean {
    return this.#frames.midFrame || this.#blocks.stream !== 0;
  }

  /** The memory of an incomplete frame and header block. */
  get heldBytes(): number {
    return this.#frames.heldBytes + this.#blocks.heldBytes;
  }

  receive(bytes: Bytes, now: number, isOverdue?: () => boolean): number {
    this.floodLimits.now = now;
    return this.#frames.feed(bytes, isOverdue);
  }

  stop(): void {
    this.#frames.stop();
    this.#blocks.drop();
  }

  /** Widens the connection's window from the initial one to ours. */
  openWindow(): void {
    const increment = this.#window.open();
    if (increment > 0) this.#sender.windowUpdate(0, increment);
  }

  refuseBeyond(): void {
    this.#refusing = true;
  }

  rememberReset(id: number): void {
    this.#recentResets.add(id);
  }

  // ─── frames ──────────────────────────────────────────────────────────────────────────────────

  onOversize(): void {
    this.#connection.fail(FRAME_SIZE_ERROR, 'a frame exceeds SETTINGS_MAX_FRAME_SIZE');
  }

  onBadPreface(): void {
    this.#connection.fail(PROTOCOL_ERROR, 'the connection does not begin with the HTTP/2 preface');
  }

  onFrame(
    type: number,
    flags: number,
    id: number,
    bytes: Bytes,
    start: number,
    end: number,
  ): boolean {
    this.framesReceived++;
    const fault = this.#outOfOrder(type, id) ?? this.#frame(type, flags, id, bytes, start, end);
    if (fault) this.#connection.fail(fault.code, fault.reason);
    return !this.#connection.closed;
  }

  #outOfOrder(type: number, id: number): Err {
    const open = this.#blocks.stream;
    if (open !== 0 && (type !== CONTINUATION || id !== open)) {
      return protocolError('another frame interrupts a header block');
    }
    if (!this.ready && type !== SETTINGS) return protocolError('the first frame is not SETTINGS');
    return undefined;
  }

  #frame(type: number, flags: number, id: number, bytes: Bytes, start: number, end: number): Err {
    switch (type) {
      case DATA:
        return this.#data(flags, id, bytes, start, end);
      case HEADERS:
        return this.#headers(flags, id, bytes, start, end);
      case PRIORITY:
        return this.#priority(id, end - start);
      case RST_STREAM:
        return this.#reset(id, bytes, start, end);
      case SETTINGS:
        return this.#settingsFrame(flags, id, bytes, start, end);
      case PUSH_PROMISE:
        return protocolError('PUSH_PROMISE although push is disabled');
      case PING:
        return this.#ping(flags, id, bytes, start, end);
      case GOAWAY:
        return this.#goaway(id, bytes, start, end);
      case WINDOW_UPDATE:
        return this.#windowUpdate(id, bytes, start, end);
      case CONTINUATION:
        return this.#continuation(flags, id, bytes, start, end);
      default:
        return this.floodLimits.useless('too many frames of unknown type');
    }
  }

  #data(flags: number, id: number, bytes: Bytes, start: number, end: number): Err {
    if (id === 0) return protocolError('DATA on stream 0');
    const charged = end - start;
    if (!this.#window.spend(charged)) {
      return { code: FLOW_CONTROL_ERROR, reason: 'DATA exceeds the window of the connection' };
    }
    let from = start;
    let to = end;
    if ((flags & PADDED) !== 0) {
      if (charged === 0) return frameSizeError('DATA is too short for its padding length');
      from = start + 1;
      to = end - bytes[start]!;
      if (to < from) return protocolError('more padding than payload');
    }
    const last = (flags & END_STREAM) !== 0;
    const stream = this.#connection.streams.get(id);
    if (!stream?.canReceive || !stream.receivedHeaders) {
      this.#creditConnection(charged);
      return this.#frameInWrongState(stream, id, 'DATA');
    }
    if (charged > stream.receiveWindow) {
      this.#creditConnection(charged);
      return this.#streamFault(stream, FLOW_CONTROL_ERROR);
    }
    if (from === to && !last) {
      const fault = this.floodLimits.empty();
      if (fault) return fault;
    }
    return this.#content(stream, bytes, from, to, charged, last);
  }

  #content(
    stream: Stream,
    bytes: Bytes,
    from: number,
    to: number,
    charged: number,
    last: boolean,
  ): Err {
    const length = to - from;
    stream.receiveWindow -= charged;
    stream.receivedBytes += length;
    if (!stream.contentFits(last)) {
      this.#creditConnection(charged);
      return this.#streamFault(stream, PROTOCOL_ERROR);
    }
    if (last) this.#connection.receivedEnd(stream);
    if (stream.holdCredit && stream.state !== 'closed') {
      stream.held += length;
      if (charged > length) this.credit(stream, charged - length);
    } else if (charged > 0) this.credit(stream, charged);
    if (length > 0 || last) this.#handler.onData(stream, bytes.subarray(from, to), last);
    return undefined;
  }

  #headers(flags: number, id: number, bytes: Bytes, start: number, end: number): Err {
    if (id === 0) return protocolError('HEADERS on stream 0');
    let from = start;
    let to = end;
    if ((flags & PADDED) !== 0) {
      if (start === end) return frameSizeError('HEADERS is too short for its padding length');
      from = start + 1;
      to = end - bytes[start]!;
    }
    if ((flags & WITH_PRIORITY) !== 0) {
      from += 5;
      if (from > end) return frameSizeError('HEADERS is too short for its priority');
    }
    if (to < from) return protocolError('more padding than payload');
    const last = (flags & END_STREAM) !== 0;
    if ((flags & END_HEADERS) !== 0) {
      return this.#headerBlock(id, last, this.#blocks.decoder.decode(bytes, from, to));
    }
    this.#blocks.begin(id, last);
    return this.#fragment(bytes, from, to);
  }

  #continuation(flags: number, id: number, bytes: Bytes, start: number, end: number): Err {
    if (this.#blocks.stream === 0) return protocolError('CONTINUATION without HEADERS');
    if ((flags & END_HEADERS) === 0) return this.#fragment(bytes, start, end);
    const fault = this.#blocks.add(bytes, start, end);
    if (fault) return fault;
    const { endStream } = this.#blocks;
    return this.#headerBlock(id, endStream, this.#blocks.finish());
  }

  #fragment(bytes: Bytes, start: number, end: number): Err {
    const idle = start === end && this.floodLimits.empty();
    return idle || this.#blocks.add(bytes, start, end);
  }

  #headerBlock(id: number, last: boolean, block: HeaderBlock | undefined): Err {
    if (!block) return { code: COMPRESSION_ERROR, reason: this.#blocks.decoder.fault };
    if (block.size > this.#connection.limits.headerBombBytes) return floodError('a header bomb');
    const stream = this.#connection.streams.get(id);
    if (stream) {
      return stream.receivedHeaders
        ? this.#trailers(stream, last, block)
        : this.#response(stream, last, block);
    }
    if (!this.#isServer) return this.#frameInWrongState(undefined, id, 'HEADERS');
    if ((id & 1) === 0) return protocolError('a client opened a stream with an even id');
    if (id > this.peerHighest) return this.#request(id, last, block);
    return this.#frameInWrongState(undefined, id, 'HEADERS');
  }

  #request(id: number, last: boolean, block: HeaderBlock): Err {
    this.peerHighest = id;
    const { limits, streams } = this.#connection;
    block.asRequest ??= block.validate(checkRequest);
    const { problem, contentLength } = block.asRequest;
    if (block.tooLarge) return this.#refuse(id, ENHANCE_YOUR_CALM);
    if (problem || (last && contentLength > 0)) return this.#refuse(id, PROTOCOL_ERROR);
    if (this.#refusing || streams.size >= limits.concurrentStreams) {
      return this.#refuse(id, REFUSED_STREAM);
    }
    const stream = this.#connection.admit(id, this.floodLimits.now, block.memoryBytes);
    stream.expectedBytes = contentLength;
    if (last) stream.state = 'half-closed-remote';
    this.#handler.onHeaders(stream, block.list, last);
    return undefined;
  }

  /** Resets a request without creating a stream. */
  #refuse(id: number, code: number): Err {
    this.#sender.resetStream(id, code);
    this.#recentResets.add(id);
    return this.floodLimits.reset();
  }

  #response(stream: Stream, last: boolean, block: HeaderBlock): Err {
    block.asResponse ??= block.validate(checkResponse);
    const { problem, status, contentLength } = block.asResponse;
    if (block.tooLarge) return this.#streamFault(stream, ENHANCE_YOUR_CALM);
    if (problem) return this.#streamFault(stream, PROTOCOL_ERROR);
    if (status < 200) {
      if (last) return this.#streamFault(stream, PROTOCOL_ERROR);
      return this.floodLimits.useless('too many interim responses');
    }
    if (last && contentLength > 0) return this.#streamFault(stream, PROTOCOL_ERROR);
    stream.receivedHeaders = true;
    stream.expectedBytes = contentLength;
    if (last) this.#connection.receivedEnd(stream);
    this.#handler.onHeaders(stream, block.list, last);
    return undefined;
  }

  #trailers(stream: Stream, last: boolean, block: HeaderBlock): Err {
    if (!stream.canReceive) return this.#streamFault(stream, STREAM_CLOSED);
    block.asTrailers ??= block.validate(checkTrailers);
    if (block.tooLarge) return this.#streamFault(stream, ENHANCE_YOUR_CALM);
    const short = !stream.contentFits(true);
    if (!last || short || block.asTrailers.problem) {
      return this.#streamFault(stream, PROTOCOL_ERROR);
    }
    this.#connection.receivedEnd(stream);
    this.#handler.onTrailers(stream, block.list);
    return undefined;
  }

  #priority(id: number, length: number): Err {
    if (id === 0) return protocolError('PRIORITY on stream 0');
    if (length === 5) return this.floodLimits.useless('too many PRIORITY frames');
    const stream = this.#connection.streams.get(id);
    if (stream) return this.#streamFault(stream, FRAME_SIZE_ERROR);
    return frameSizeError('PRIORITY does not have 5 bytes');
  }

  #reset(id: number, bytes: Bytes, start: number, end: number): Err {
    if (id === 0) return protocolError('RST_STREAM on stream 0');
    if (end - start !== 4) return frameSizeError('RST_STREAM does not have 4 bytes');
    const stream = this.#connection.streams.get(id);
    if (!stream) {
      if (this.#isIdle(id)) return protocolError('RST_STREAM on an idle stream');
      return this.floodLimits.useless('too many frames for closed streams');
    }
    this.#connection.retire(stream);
    this.#handler.onReset(stream, getUint32(bytes, start));
    // Cancelling a stream after its first answer is normal: etcd's Go client does so for each single renewal.
    if (!this.#isServer || stream.sentData) return undefined;
    return this.floodLimits.reset(stream.openedAtMs);
  }

  #settingsFrame(flags: number, id: number, bytes: Bytes, start: number, end: number): Err {
    const length = end - start;
    if (id !== 0) return protocolError('SETTINGS on a stream');
    if ((flags & ACK) !== 0) {
      if (!this.ready) return protocolError('the first frame is a SETTINGS acknowledgement');
      if (length > 0) return frameSizeError('a SETTINGS acknowledgement has a payload');
      return this.#settingsAcknowledged();
    }
    if (length % ENTRY_BYTES !== 0) return frameSizeError('SETTINGS has an incomplete entry');
    const { limits, peerSettings } = this.#connection;
    if (length / ENTRY_BYTES > limits.settingsEntries) return floodError('too many settings');
    const flood = this.floodLimits.settings();
    if (flood) return flood;
    const entries = readEntries(bytes, start, end);
    for (const entry of entries) {
      const fault = entryFault(entry, !this.#isServer);
      if (fault) return fault;
      // Apply every value, not only the last: a table that shrinks and grows again loses its entries.
      if (entry[0] === 'headerTableSize') this.#sender.encoder.limitTable(entry[1]);
    }
    this.ready = true;
    const applied = { ...peerSettings, ...Object.fromEntries(entries) };
    if (!this.#connection.applyPeerSettings(applied)) return windowOverflow();
    this.#connection.settingsReceived();
    return undefined;
  }

  /** From now on the peer must respect our settings. */
  #settingsAcknowledged(): Err {
    if (this.#acknowledged) return this.floodLimits.useless('too many SETTINGS acknowledgements');
    this.#acknowledged = true;
    const { settings, streams } = this.#connection;
    const change = settings.initialWindowSize - this.initialWindow;
    this.initialWindow = settings.initialWindowSize;
    for (const stream of streams.all()) stream.receiveWindow += change;
    return undefined;
  }

  #ping(flags: number, id: number, bytes: Bytes, start: number, end: number): Err {
    if (id !== 0) return protocolError('PING on a stream');
    if (end - start !== 8) return frameSizeError('PING does not have 8 bytes');
    const payload = bytes.slice(start, end);
    if ((flags & ACK) !== 0) {
      const fault = this.floodLimits.useless('too many PING acknowledgements');
      if (!fault) this.#connection.pingAcknowledged(payload);
      return fault;
    }
    const fault = this.floodLimits.ping(this.#sender.workFrames);
    if (!fault) this.#sender.ping(payload, true);
    return fault;
  }

  #goaway(id: number, bytes: Bytes, start: number, end: number): Err {
    if (id !== 0) return protocolError('GOAWAY on a stream');
    if (end - start < 8) return frameSizeError('GOAWAY has fewer than 8 bytes');
    const fault = this.floodLimits.useless('too many GOAWAY frames');
    if (fault) return fault;
    return this.#connection.goawayReceived(
      getUint32(bytes, start) & WINDOW_MAX,
      getUint32(bytes, start + 4),
      text(bytes.subarray(start + 8, Math.min(end, start + 8 + DEBUG_BYTES_MAX))),
    );
  }

  #windowUpdate(id: number, bytes: Bytes, start: number, end: number): Err {
    if (end - start !== 4) return frameSizeError('WINDOW_UPDATE does not have 4 bytes');
    const flood = this.floodLimits.windowUpdate(this.#sender.workFrames);
    if (flood) return flood;
    const increment = getUint32(bytes, start) & WINDOW_MAX;
    if (id === 0) {
      if (increment === 0) return protocolError('WINDOW_UPDATE with an increment of 0');
      this.#sender.window += increment;
      if (this.#sender.window > WINDOW_MAX) return windowOverflow();
      this.#sender.pump();
      return undefined;
    }
    const stream = this.#connection.streams.get(id);
    if (!stream) {
      return this.#isIdle(id) ? protocolError('WINDOW_UPDATE on an idle stream') : undefined;
    }
    if (increment === 0) return this.#streamFault(stream, PROTOCOL_ERROR);
    stream.sendWindow += increment;
    if (stream.sendWindow > WINDOW_MAX) return this.#streamFault(stream, FLOW_CONTROL_ERROR);
    this.#sender.schedule(stream);
    this.#sender.pump();
    return undefined;
  }

  // ─── rules ───────────────────────────────────────────────────────────────────────────────────

  #isIdle(id: number): boolean {
    if ((id & 1) === 0) return true;
    return this.#isServer ? id > this.peerHighest : !this.#connection.opened(id);
  }

  /** Handles a frame on a stream that is idle, half-closed or closed (section 5.1). */
  #frameInWrongState(stream: Stream | undefined, id: number, what: string): Err {
    if (stream) {
      return this.#streamFault(stream, stream.canReceive ? PROTOCOL_ERROR : STREAM_CLOSED);
    }
    if (this.#isIdle(id)) return protocolError(`${what} on an idle stream`);
    if (this.#recentResets.has(id)) {
      return this.floodLimits.useless('too many frames for closed streams');
    }
    return { code: STREAM_CLOSED, reason: `${what} on a closed stream` };
  }

  #streamFault(stream: Stream, code: number): Err {
    this.#sender.resetStream(stream.id, code);
    this.#recentResets.add(stream.id);
    this.#connection.retire(stream);
    this.#handler.onReset(stream, code);
    return this.floodLimits.reset();
  }

  #creditConnection(bytes: number): void {
    const increment = this.#window.credit(bytes);
    if (increment > 0) this.#sender.windowUpdate(0, increment);
  }

  /** Allows the peer to send `bytes` more. Sends a WINDOW_UPDATE only when half a window has accumulated. */
  credit(stream: Stream, bytes: number): void {
    this.#creditConnection(bytes);
    if (!stream.canReceive) return;
    stream.unannounced += bytes;
    if (stream.unannounced * 2 < this.initialWindow) return;
    this.#sender.windowUpdate(stream.id, stream.unannounced);
    stream.receiveWindow += stream.unannounced;
    stream.unannounced = 0;
  }
}
