/**
 * Shares a large batch of events between all the watches that send it. The events are encoded once,
 * in fragments. Their memory is charged to one watch at a time, and the charge moves to the next
 * watch when the current one finishes sending or closes.
 */
import { type Bytes, concatBytes } from 'holdfast/internal';
import { type Event, weighEvents } from '../../kv/model/watch/watch.ts';
import { framePrefix } from '../../wire/grpc/message-reader.ts';
import { encode, encodedLength } from '../../wire/messages/codec.ts';
import { eventToWire } from '../../wire/messages/convert.ts';
import { WatchResponse, type WatchResponseInit } from '../../wire/messages/gen/rpc.ts';

/** The size limit of a fragment. An event that would exceed it starts the next fragment. */
const FRAGMENT_BYTES = 2 * 2 ** 20;
/** Size of the pieces in which a fragment is sent. */
const PIECE_BYTES = 32_768;
/** An upper estimate of what the encoding of an event adds to its key and values. */
const ENCODING_BYTES = 100;

interface Fragment {
  readonly length: number;
  /** Encodes the fragment at the first call. */
  encoded(): Bytes;
}

/** Accounts for memory that several streams share. */
export class SharedMemoryCharge {
  readonly #bytes: number;
  readonly #holders = new Set<(bytes: number) => void>();

  constructor(bytes: number) {
    this.#bytes = bytes;
  }

  /**
   * Adds a holder. Only the oldest holder is charged: `setCharge` is called with the size when its turn begins, and
   * with 0 when it ends. Call the returned function when the events have been sent.
   */
  hold(setCharge: (bytes: number) => void): () => void {
    if (this.#holders.size === 0) setCharge(this.#bytes);
    this.#holders.add(setCharge);
    return () => {
      const [charged] = this.#holders;
      this.#holders.delete(setCharge);
      if (charged !== setCharge) return;
      setCharge(0);
      const [next] = this.#holders;
      next?.(this.#bytes);
    };
  }
}

export class LongEvents extends SharedMemoryCharge {
  readonly #events: readonly Event[];
  #fragments: readonly Fragment[] | undefined;

  constructor(events: readonly Event[]) {
    // The events, and their encoded copy.
    super(2 * weighEvents(events));
    this.#events = events;
  }

  /**
   * Yields the bytes to send: one response, or one per fragment if `isFragmented`. The first piece
   * of a response holds its head. The others are views of the shared encoded events.
   */
  *pieces(head: WatchResponseInit, isFragmented: boolean): Generator<Bytes> {
    this.#fragments ??= splitEvents(this.#events).map(fragmentOf);
    const fragments = this.#fragments;
    if (!isFragmented) {
      yield framedHead(
        head,
        fragments.reduce((sum, { length }) => sum + length, 0),
      );
    }
    for (const [index, { length, encoded }] of fragments.entries()) {
      const fragment = index < fragments.length - 1;
      if (isFragmented) yield framedHead({ ...head, fragment }, length);
      const bytes = encoded();
      for (let at = 0; at < length; at += PIECE_BYTES) yield bytes.subarray(at, at + PIECE_BYTES);
    }
  }
}

/** The events follow the other fields of a response, so they can be sent separately. */
function framedHead(head: WatchResponseInit, eventBytes: number): Bytes {
  const encoded = encode(WatchResponse, head);
  return concatBytes(framePrefix(encoded.length + eventBytes), encoded);
}

function fragmentOf(events: readonly Event[]): Fragment {
  const message = { events: events.map(eventToWire) };
  let bytes: Bytes | undefined;
  return {
    length: encodedLength(WatchResponse, message),
    encoded: () => {
      bytes ??= encode(WatchResponse, message);
      return bytes;
    },
  };
}

/** Splits the events of a revision into fragments. An event that is too large gets its own. */
export function splitEvents(events: readonly Event[]): (readonly Event[])[] {
  const fragments: Event[][] = [[]];
  let bytes = 0;
  for (const event of events) {
    const { kv, prevKv } = event;
    const size = ENCODING_BYTES + kv.key.length + kv.value.length + (prevKv?.value.length ?? 0);
    if (bytes > 0 && bytes + size > FRAGMENT_BYTES) {
      fragments.push([]);
      bytes = 0;
    }
    fragments[fragments.length - 1]!.push(event);
    bytes += size;
  }
  return fragments;
}
