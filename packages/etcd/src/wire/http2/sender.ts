/**
 * The sending half of a connection. Writes frames to the output buffer, compresses headers, and
 * applies flow control.
 *
 * Data that can't be sent yet stays in its stream instead of the output buffer. That way, a reset
 * can still drop it, and a slow peer doesn't make the buffer grow. Waiting streams take turns
 * sending one frame each.
 */
import { type Bytes, EMPTY, putUint32 } from 'holdfast/internal';
import {
  ACK,
  CONTINUATION,
  DATA,
  END_HEADERS,
  END_STREAM,
  FRAME_HEADER_BYTES,
  GOAWAY,
  HEADERS,
  PING,
  putFrameHeader,
  RST_STREAM,
  SETTINGS,
  WINDOW_UPDATE,
} from './frame.ts';
import type { HeaderList } from './headers.ts';
import { HpackEncoder } from './hpack/encode.ts';
import { type BufferPool, OutputBuffer } from './output.ts';
import type { Stream } from './stream.ts';

/** No more data is added to a buffer of this size, which limits the size of a single write. */
const BUFFER_GOAL_BYTES = 262_144;

export interface SenderEvents {
  /** The frame that ends our side of the stream has been written. */
  onSentEnd(stream: Stream): void;
  /** All queued data of the stream has been written. */
  onSentAll(stream: Stream): void;
}

export class Sender {
  readonly #events: SenderEvents;
  readonly #out: OutputBuffer;
  readonly encoder: HpackEncoder = new HpackEncoder();
  /** The send window of the connection. */
  window = 65_535;
  /** The peer's SETTINGS_MAX_FRAME_SIZE. */
  frameBytes = 16_384;
  /** Queued bytes of all streams. */
  queuedBytes = 0;
  /**
   * The number of DATA and HEADERS frames written. `FloodLimits` compares the peer's control frames
   * with it.
   */
  workFrames = 0;
  /** The streams with queued data, in the order of their turns. */
  readonly #ready = new Set<Stream>();
  /** The offset of the first request in the output buffer, or -1. */
  #firstRequest = -1;

  constructor(events: SenderEvents, pool: BufferPool) {
    this.#events = events;
    this.#out = new OutputBuffer(pool);
  }

  get buffered(): number {
    return this.#out.length;
  }

  take(): Bytes {
    if (this.#ready.size > 0) this.pump();
    this.#firstRequest = -1;
    return this.#out.length === 0 ? EMPTY : this.#out.take();
  }

  giveBack(taken: Bytes): void {
    this.#out.giveBack(taken);
  }

  /** Call this before the headers of a new request. */
  beginRequest(): void {
    if (this.#firstRequest < 0) this.#firstRequest = this.#out.length;
  }

  /** Removes unwritten requests from the output buffer, and everything after the first of them. */
  withdrawRequests(): void {
    if (this.#firstRequest >= 0) this.#out.length = this.#firstRequest;
  }

  /** Drops all output, for a peer that does not read. */
  discard(): void {
    if (this.#out.length > 0) this.#out.giveBack(this.#out.take());
    this.#firstRequest = -1;
    this.#ready.clear();
  }

  raw(bytes: Bytes): void {
    this.#out.append(bytes);
  }

  headers(stream: Stream, list: HeaderList, end: boolean): void {
    this.#block(stream.id, list, end);
    if (end) this.#events.onSentEnd(stream);
  }

  #block(id: number, list: HeaderList, end: boolean): void {
    const out = this.#out;
    const start = out.reserve(FRAME_HEADER_BYTES);
    this.encoder.encode(list, out);
    const length = out.length - start - FRAME_HEADER_BYTES;
    const flags = end ? END_STREAM : 0;
    this.workFrames++;
    if (length <= this.frameBytes) {
      putFrameHeader(out.bytes, start, length, HEADERS, flags | END_HEADERS, id);
      return;
    }
    const block = out.copy(start + FRAME_HEADER_BYTES);
    out.length = start;
    this.#splitBlock(id, block, flags);
  }

  #splitBlock(id: number, block: Bytes, flags: number): void {
    for (let at = 0; at < block.length; at += this.frameBytes) {
      const piece = block.subarray(at, at + this.frameBytes);
      const last = at + this.frameBytes >= block.length ? END_HEADERS : 0;
      const type = at === 0 ? HEADERS : CONTINUATION;
      this.#frame(type, (at === 0 ? flags : 0) | last, id, piece);
    }
  }

  #frame(type: number, flags: number, id: number, payload: Bytes): void {
    const start = this.#out.reserve(FRAME_HEADER_BYTES);
    putFrameHeader(this.#out.bytes, start, payload.length, type, flags, id);
    this.#out.append(payload);
  }

  data(stream: Stream, bytes: Bytes, end: boolean): void {
    const { length } = bytes;
    if (
      stream.queue.length === 0 &&
      length <= this.frameBytes &&
      (length === 0 || (length <= this.window && length <= stream.sendWindow)) &&
      this.#out.length < BUFFER_GOAL_BYTES
    ) {
      this.#writeData(stream, bytes, end);
      if (end) this.#events.onSentEnd(stream);
      return;
    }
    const largest = stream.queue.length === 0 ? 0 : stream.largestQueued;
    stream.largestQueued = Math.max(largest, length);
    stream.queue.push(compact(bytes));
    stream.queuedBytes += length;
    stream.endQueued = end;
    this.queuedBytes += length;
    this.schedule(stream);
    this.pump();
  }

  trailers(stream: Stream, list: HeaderList): void {
    if (stream.queue.length > 0) stream.trailersQueued = list;
    else this.headers(stream, list, true);
  }

  #writeData(stream: Stream, bytes: Bytes, end: boolean): void {
    const { length } = bytes;
    stream.sentData = true;
    stream.sendWindow -= length;
    this.window -= length;
    this.workFrames++;
    this.#frame(DATA, end ? END_STREAM : 0, stream.id, bytes);
  }

  /** Queues a stream to send its data, unless its own window is exhausted. */
  schedule(stream: Stream): void {
    if (stream.queue.length === 0) return;
    if (stream.sendWindow <= 0 && stream.queue[0]!.length > 0) return;
    this.#ready.add(stream);
  }

  /** Drops the queued data of a closed stream. */
  forget(stream: Stream): void {
    if (stream.queue.length > 0) this.#ready.delete(stream);
    this.queuedBytes -= stream.queuedBytes;
    stream.queuedBytes = 0;
    stream.queue = [];
    stream.trailersQueued = undefined;
  }

  /** Writes queued data as far as flow control and the output buffer allow. */
  pump(): void {
    for (const stream of this.#ready) {
      const first = stream.queue[0]!;
      if (this.#out.length >= BUFFER_GOAL_BYTES || (first.length > 0 && this.window <= 0)) return;
      this.#ready.delete(stream);
      this.#sendNextFrame(stream, first);
    }
  }

  /**
   * Writes one DATA frame of a stream. If the stream has more data, it goes to the end of the
   * queue.
   */
  #sendNextFrame(stream: Stream, first: Bytes): void {
    const admitted = Math.min(first.length, this.frameBytes, this.window, stream.sendWindow);
    const room = Math.max(0, admitted);
    if (room === 0 && first.length > 0) return;
    const whole = room === first.length;
    if (whole) stream.queue.shift();
    else stream.queue[0] = compact(first.subarray(room));
    stream.queuedBytes -= room;
    this.queuedBytes -= room;
    const drained = stream.queue.length === 0;
    const end = drained && stream.endQueued;
    this.#writeData(stream, whole ? first : first.subarray(0, room), end);
    if (!drained) this.schedule(stream);
    else if (end) this.#events.onSentEnd(stream);
    else if (stream.trailersQueued) this.headers(stream, stream.trailersQueued, true);
    else this.#events.onSentAll(stream);
  }

  resetStream(id: number, code: number): void {
    this.#uint32Frame(RST_STREAM, id, code);
  }

  windowUpdate(id: number, increment: number): void {
    this.#uint32Frame(WINDOW_UPDATE, id, increment);
  }

  #uint32Frame(type: number, id: number, value: number): void {
    const start = this.#out.reserve(FRAME_HEADER_BYTES + 4);
    putFrameHeader(this.#out.bytes, start, 4, type, 0, id);
    putUint32(this.#out.bytes, start + FRAME_HEADER_BYTES, value);
  }

  settings(payload: Bytes): void {
    this.#frame(SETTINGS, 0, 0, payload);
  }

  settingsAck(): void {
    this.#frame(SETTINGS, ACK, 0, EMPTY);
  }

  ping(payload: Bytes, ack: boolean): void {
    this.#frame(PING, ack ? ACK : 0, 0, payload);
  }

  goaway(lastStream: number, code: number, debug: Bytes): void {
    const payload = new Uint8Array(8 + debug.length);
    putUint32(payload, 0, lastStream);
    putUint32(payload, 4, code);
    payload.set(debug, 8);
    this.#frame(GOAWAY, 0, 0, payload);
  }
}

/** Copies a view of a much larger buffer. Queued data is counted by its length, so it must not retain much more. */
function compact(bytes: Bytes): Bytes {
  return bytes.buffer.byteLength > 2 * bytes.length ? new Uint8Array(bytes) : bytes;
}
