/**
 * Sends a watch stream's responses over gRPC or the JSON gateway.
 *
 * For gRPC, a batch that many watches share is only encoded once. Short messages are copied for
 * each watch with that watch's ID, and are sent together once per event loop turn. Long messages
 * are sent in pieces as the client reads them.
 */
import { type Bytes, type Deferred, deferred } from 'holdfast/internal';
import { type WatchBatch, weighEvents } from '../../kv/model/watch/watch.ts';
import { encode, encodeFramed } from '../../wire/messages/codec.ts';
import { eventToWire } from '../../wire/messages/convert.ts';
import { WatchResponse, type WatchResponseInit } from '../../wire/messages/gen/rpc.ts';
import type { StreamCall } from '../../wire/net/server/grpc-server.ts';
import type { Backend } from '../backend.ts';
import { LongEvents, SharedMemoryCharge, splitEvents } from './long-events.ts';

export interface WatchOutlet {
  /** While this is true, do not call `sendEvents`; wait for `onRoom`. */
  readonly full: boolean;
  onRoom: () => void;
  /** Sends a message without events, even when the outlet is full. */
  send(message: WatchResponseInit): void;
  /** Sends a batch of events to one watch. */
  sendEvents(watch: Receiver, batch: WatchBatch): void;
}

export interface Receiver {
  readonly id: number;
  /** Splits long responses. */
  readonly fragment: boolean;
}

/** Unread bytes of a slow client above which its watches pause. */
const OUTBOX_BYTES = 262_144;
const MESSAGE_BYTES = 200;

/**
 * Sends responses as objects, for the JSON gateway, which iterates over them. `onBytes` is called
 * with the estimated memory of the unread ones when it changes.
 */
export class ObjectOutlet implements WatchOutlet, AsyncIterable<WatchResponseInit> {
  onRoom: () => void = () => {};
  readonly #backend: Backend;
  readonly #onBytes: (bytes: number) => void;
  #messages: WatchResponseInit[] = [];
  #bytes = 0;
  /** Memory of the batch that the reader has taken and not finished. */
  #leavingBytes = 0;
  /** The bytes of shared long batches that are charged to this stream, and the functions that release the batches. */
  #sharedBytes = 0;
  readonly #releases: (() => void)[] = [];
  #reader: Deferred<void> | undefined;
  #ended = false;
  #error: unknown;

  constructor(backend: Backend, onBytes: (bytes: number) => void) {
    this.#backend = backend;
    this.#onBytes = onBytes;
  }

  get full(): boolean {
    return this.#bytes >= OUTBOX_BYTES || this.#releases.length > 0;
  }

  send(message: WatchResponseInit): void {
    this.#add([message], 0);
  }

  #add(messages: readonly WatchResponseInit[], eventBytes: number): void {
    if (this.#ended) return;
    this.#messages.push(...messages);
    this.#bytes += messages.length * MESSAGE_BYTES + eventBytes;
    this.#report();
    this.#reader?.resolve();
  }

  #report(): void {
    this.#onBytes(this.#leavingBytes + this.#bytes + this.#sharedBytes);
  }

  /** Counts a long batch for only one of the streams that share it. */
  #hold(batch: WatchBatch): void {
    const memory = LONG.get(batch) ?? new SharedMemoryCharge(weighEvents(batch.events));
    LONG.set(batch, memory);
    let counted = 0;
    const count = (bytes: number): void => {
      this.#sharedBytes += bytes - counted;
      counted = bytes;
      this.#report();
    };
    this.#releases.push(memory.hold(count));
  }

  sendEvents({ id, fragment }: Receiver, batch: WatchBatch): void {
    const header = this.#backend.header(batch.header);
    const fragments = fragmentsOf(batch, fragment);
    const messages = fragments.map((events, index) => ({
      header,
      watchId: id,
      events,
      fragment: index < fragments.length - 1,
    }));
    const bytes = weighEvents(batch.events);
    const isLong = bytes > PIECE_BYTES;
    if (isLong && !this.#ended) this.#hold(batch);
    this.#add(messages, isLong ? 0 : bytes);
  }

  /** Ends the stream after the unread messages. With an error, the iteration throws it. */
  end(error?: unknown): void {
    if (this.#ended) return;
    this.#ended = true;
    this.#error = error;
    this.#reader?.resolve();
  }

  async *[Symbol.asyncIterator](): AsyncGenerator<WatchResponseInit> {
    let releases: (() => void)[] = [];
    try {
      for (;;) {
        const [messages, wasFull] = [this.#messages, this.full];
        releases = this.#releases.splice(0);
        this.#messages = [];
        this.#leavingBytes = this.#bytes;
        this.#bytes = 0;
        if (wasFull) this.onRoom();
        yield* messages;
        // Release the events, because the suspended reader still refers to its last message.
        for (const message of messages) Object.assign(message, { events: undefined });
        this.#leavingBytes = 0;
        for (const release of releases.splice(0)) release();
        this.#report();
        if (this.#messages.length > 0) continue;
        if (this.#ended) break;
        this.#reader = deferred();
        await this.#reader.promise;
      }
      if (this.#error !== undefined) throw this.#error;
    } finally {
      this.end();
      for (const release of [...releases, ...this.#releases.splice(0)]) release();
    }
  }
}

type Fragments = readonly WatchResponseInit['events'][];

const LONG = new WeakMap<WatchBatch, SharedMemoryCharge>();
const WHOLE = new WeakMap<WatchBatch, Fragments>();
const SPLIT = new WeakMap<WatchBatch, Fragments>();

/** Converts the events of a batch once for all watches that share it. */
function fragmentsOf(batch: WatchBatch, isSplit: boolean): Fragments {
  const converted = isSplit ? SPLIT : WHOLE;
  let fragments = converted.get(batch);
  if (!fragments) {
    const parts = isSplit ? splitEvents(batch.events) : [batch.events];
    fragments = parts.map((events) => events.map(eventToWire));
    converted.set(batch, fragments);
  }
  return fragments;
}

/** Unsent bytes of one stream above which the outlet is full. */
const BACKLOG_BYTES = 262_144;
/** Messages are gathered up to this size, then sent without waiting for the end of the turn. */
const PIECE_BYTES = 32_768;
const PIECE_BYTES_MIN = 512;

/** Sends responses as gRPC frames. */
export class FramedOutlet implements WatchOutlet {
  onRoom: () => void = () => {};
  #full = false;
  readonly #call: StreamCall;
  readonly #encoder: BatchEncoder;
  #piece: Bytes = new Uint8Array(0);
  #length = 0;
  #sizeGuess = PIECE_BYTES_MIN;
  #flushDue = false;
  /** While a long batch is being sent: the messages that follow it. */
  #later: Bytes[] | undefined;
  readonly #hasRoom = (): void => {
    this.#full = false;
    this.onRoom();
  };

  constructor(call: StreamCall, encoder: BatchEncoder) {
    this.#call = call;
    this.#encoder = encoder;
  }

  send(message: WatchResponseInit): void {
    const framed = encodeFramed(WatchResponse, message);
    if (this.#later) this.#later.push(framed);
    else this.#append(framed);
  }

  sendEvents({ id: watchId, fragment }: Receiver, batch: WatchBatch): void {
    const events = this.#encoder.encoded(batch);
    if (events instanceof LongEvents) {
      void this.#sendLong(events, this.#encoder.head(watchId, batch), fragment);
      return;
    }
    const idBytes = idLength(watchId);
    if (idBytes === undefined) {
      this.#append(encodeFramed(WatchResponse, this.#encoder.message(watchId, batch)));
      return;
    }
    const { framed, idAt } = this.#encoder.template(idBytes, batch, events);
    const at = this.#append(framed);
    if (idBytes > 0) putId(this.#piece, at + idAt, watchId);
  }

  /** The outlet is full until the whole batch is sent. Messages without events wait, too. */
  async #sendLong(events: LongEvents, head: WatchResponseInit, isFragmented: boolean) {
    this.#flush();
    this.#later = [];
    const release = events.hold((bytes) => this.#call.countAnswerBytes(bytes));
    try {
      await this.#call.sendPieces(events.pieces(head, isFragmented));
    } catch (error) {
      this.#call.fail(error);
    } finally {
      release();
    }
    const later = this.#later;
    this.#later = undefined;
    for (const message of later) this.#append(message);
    this.onRoom();
  }

  /** Returns the message's offset in the piece. */
  #append(message: Bytes): number {
    if (this.#length + message.length > PIECE_BYTES) this.#flush();
    this.#reserve(message.length);
    const at = this.#length;
    this.#piece.set(message, at);
    this.#length += message.length;
    if (!this.#flushDue) {
      this.#flushDue = true;
      queueMicrotask(() => {
        this.#flushDue = false;
        this.#flush();
      });
    }
    return at;
  }

  #reserve(bytes: number): void {
    const wanted = this.#length + bytes;
    if (wanted <= this.#piece.length) return;
    const larger = Math.max(this.#sizeGuess, this.#piece.length * 2, wanted);
    const piece = new Uint8Array(Math.max(wanted, Math.min(PIECE_BYTES, larger)));
    piece.set(this.#piece.subarray(0, this.#length));
    this.#piece = piece;
  }

  /** Sends the piece. Its buffer must not change after that, so the next piece gets a new one. */
  #flush(): void {
    if (this.#length === 0) return;
    const piece = this.#piece.subarray(0, this.#length);
    this.#sizeGuess = Math.max(PIECE_BYTES_MIN, this.#length);
    this.#piece = new Uint8Array(0);
    this.#length = 0;
    this.#call.sendFramed(piece);
  }

  /** Read this before each `sendEvents`. Reading `true` guarantees a later call of `onRoom`. */
  get full(): boolean {
    const call = this.#call;
    if (this.#full || this.#later) return true;
    if (call.backlog > BACKLOG_BYTES) {
      this.#full = true;
      // Rejects when the call ends; then there is nothing more to send.
      call.drained().then(this.#hasRoom, () => {});
    } else if (call.session.isBacklogged) {
      this.#full = true;
      call.whenWritable(this.#hasRoom);
    }
    return this.#full;
  }
}

/** An encoded message for all watch ids of one length, and the offset of the id in it. */
interface Template {
  readonly framed: Bytes;
  readonly idAt: number;
}

/** The encoded messages of a short batch, by the length of the id. */
type Templates = (Template | undefined)[];

/** Encodes a batch once for all watches that receive it. */
export class BatchEncoder {
  readonly #backend: Backend;
  readonly #encoded = new WeakMap<WatchBatch, LongEvents | Templates>();

  constructor(backend: Backend) {
    this.#backend = backend;
  }

  message(watchId: number, batch: WatchBatch): WatchResponseInit {
    return responseOf(this.#backend, watchId, batch);
  }

  /** The response without its events. */
  head(watchId: number, batch: WatchBatch): WatchResponseInit {
    return { header: this.#backend.header(batch.header), watchId };
  }

  encoded(batch: WatchBatch): LongEvents | Templates {
    let encoded = this.#encoded.get(batch);
    if (!encoded) {
      encoded = weighEvents(batch.events) > PIECE_BYTES ? new LongEvents(batch.events) : [];
      this.#encoded.set(batch, encoded);
    }
    return encoded;
  }

  template(idBytes: number, batch: WatchBatch, templates: Templates): Template {
    const known = templates[idBytes];
    if (known) return known;
    const message = responseOf(this.#backend, smallestId(idBytes), batch);
    const framed = encodeFramed(WatchResponse, message);
    const { header } = message;
    // The 5-byte gRPC prefix, the header field, and the tag of the id field.
    const idAt = 5 + encode(WatchResponse, { header }).length + 1;
    const template = { framed, idAt };
    templates[idBytes] = template;
    return template;
  }
}

function responseOf(backend: Backend, watchId: number, batch: WatchBatch): WatchResponseInit {
  const header = backend.header(batch.header);
  return { header, watchId, events: batch.events.map(eventToWire) };
}

/** Length of the id as a varint; 0 is omitted. Undefined for ids that no server assigns. */
function idLength(id: number): number | undefined {
  if (id < 0 || id >= 2 ** 28) return undefined;
  if (id === 0) return 0;
  return id < 2 ** 7 ? 1 : id < 2 ** 14 ? 2 : id < 2 ** 21 ? 3 : 4;
}

function smallestId(idBytes: number): number {
  return idBytes < 2 ? idBytes : 2 ** (7 * (idBytes - 1));
}

function putId(bytes: Bytes, at: number, id: number): void {
  let rest = id;
  let place = at;
  for (; rest >= 0x80; rest >>>= 7) bytes[place++] = (rest & 0x7f) | 0x80;
  bytes[place] = rest;
}
