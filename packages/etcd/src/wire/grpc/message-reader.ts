/**
 * Splits a stream's data into gRPC's length-prefixed messages. The result is the same no matter how
 * the input is chunked.
 *
 *   reader.push(chunk);
 *   for (let m = reader.next(); m !== undefined; m = reader.next()) …
 *
 * A message that fits within one chunk is returned as a view of that chunk. Memory use grows with
 * the bytes actually received, not with the length that a prefix claims. After an error, every call
 * to `next` or `end` throws that error again.
 */

import { HoldfastError } from 'holdfast';
import { type Bytes, concatBytes, EMPTY, putUint32 } from 'holdfast/internal';
import { GatheredBytes } from '../messages/gathered-bytes.ts';
import { INTERNAL, RESOURCE_EXHAUSTED, UNIMPLEMENTED } from '../messages/status.ts';
import { grpcError } from './status.ts';

export const PREFIX_BYTES = 5;

export class MessageReader {
  readonly #bytesMax: number;
  #chunk: Bytes = EMPTY;
  #at = 0;
  /** The first part of an incomplete message. */
  #held = new GatheredBytes();
  #fault: HoldfastError | undefined;

  /** `bytesMax`: the longest message. */
  constructor(bytesMax: number) {
    this.#bytesMax = bytesMax;
  }

  /** The chunk must not change until `next` returns undefined. Do not push another chunk before that. */
  push(chunk: Bytes): void {
    const left = this.#at < this.#chunk.length;
    this.#chunk = left ? concatBytes(this.#chunk.subarray(this.#at), chunk) : chunk;
    this.#at = 0;
  }

  /** Received bytes of an incomplete message. */
  get pending(): number {
    return this.#held.length + this.#chunk.length - this.#at;
  }

  /** The next complete message, or undefined if more data is needed. Throws on malformed input. */
  next(): Bytes | undefined {
    if (this.#fault) throw this.#fault;
    try {
      const message = this.#held.length > 0 ? this.#nextHeld() : this.#nextWhole();
      if (!message) this.#releaseChunk();
      return message;
    } catch (error) {
      this.#fault = HoldfastError.from(error);
      throw this.#fault;
    }
  }

  /** Call this when the peer has ended its side. Throws if a message is incomplete. */
  end(): void {
    if (this.#fault) throw this.#fault;
    if (this.pending > 0) throw grpcError(INTERNAL, 'the stream ended inside a message');
  }

  /** Drops all bytes. Dropping the reader is not enough: the stack trace of its error refers to it. */
  clear(): void {
    this.#held = new GatheredBytes();
    this.#releaseChunk();
  }

  /** Drops the reference to the consumed chunk. It may be large, and no further chunk may arrive to replace it. */
  #releaseChunk(): void {
    this.#chunk = EMPTY;
    this.#at = 0;
  }

  #nextWhole(): Bytes | undefined {
    const chunk = this.#chunk;
    const start = this.#at;
    const available = chunk.length - start;
    if (available === 0) return undefined;
    const length = available < PREFIX_BYTES ? -1 : this.#length(chunk, start);
    if (length < 0 || available < PREFIX_BYTES + length) {
      this.#keep(available);
      return undefined;
    }
    this.#at = start + PREFIX_BYTES + length;
    return chunk.subarray(start + PREFIX_BYTES, this.#at);
  }

  #nextHeld(): Bytes | undefined {
    if (!this.#fill(PREFIX_BYTES)) return undefined;
    const length = this.#length(this.#held.first, 0);
    if (!this.#fill(PREFIX_BYTES + length)) return undefined;
    // `take` hands over the memory, so the receiver may keep the message.
    return this.#held.take().subarray(PREFIX_BYTES);
  }

  /** Moves bytes from the chunk until `count` are held. Returns false if the chunk ends first. */
  #fill(count: number): boolean {
    const wanted = Math.min(count - this.#held.length, this.#chunk.length - this.#at);
    if (wanted > 0) this.#keep(wanted);
    return this.#held.length >= count;
  }

  #keep(count: number): void {
    this.#held.add(this.#chunk.subarray(this.#at, this.#at + count));
    this.#at += count;
  }

  #length(bytes: Bytes, at: number): number {
    const flags = bytes[at]!;
    if (flags === 1) throw grpcError(UNIMPLEMENTED, 'a compressed message without an encoding');
    if (flags !== 0) throw grpcError(INTERNAL, `unknown message flags ${flags}`);
    const length =
      bytes[at + 1]! * 0x1000000 +
      ((bytes[at + 2]! << 16) | (bytes[at + 3]! << 8) | bytes[at + 4]!);
    if (length > this.#bytesMax) {
      throw grpcError(
        RESOURCE_EXHAUSTED,
        `received message larger than max (${length} vs. ${this.#bytesMax})`,
      );
    }
    return length;
  }
}

/**
 * The fast path for unary calls: returns the message if the chunk is exactly one uncompressed
 * message within the limit. Returns undefined for anything else, which needs a `MessageReader`.
 */
export function wholeMessage(chunk: Bytes, bytesMax: number): Bytes | undefined {
  const length = chunk.length - PREFIX_BYTES;
  if (length < 0 || length > bytesMax || chunk[0] !== 0) return undefined;
  const announced = chunk[1]! * 0x1000000 + ((chunk[2]! << 16) | (chunk[3]! << 8) | chunk[4]!);
  return announced === length ? chunk.subarray(PREFIX_BYTES) : undefined;
}

/** The five-byte prefix of a message with this length. */
export function framePrefix(length: number, compressed = false): Bytes {
  const prefix = new Uint8Array(PREFIX_BYTES);
  prefix[0] = compressed ? 1 : 0;
  putUint32(prefix, 1, length);
  return prefix;
}

/** Adds the prefix to an encoded message. */
export function frameMessage(message: Bytes, compressed = false): Bytes {
  return concatBytes(framePrefix(message.length, compressed), message);
}
