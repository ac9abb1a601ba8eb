/**
 * Collects the pieces of an incomplete message. Memory use stays close to the number of bytes
 * received, regardless of piece size. To reduce garbage collection, each piece is copied at most
 * once before the message is complete, and large pieces can be kept without copying.
 */
import { type Bytes, concatBytes } from 'holdfast/internal';

const BLOCK_BYTES = 16_384;
const BLOCK_BYTES_MIN = 64;
/** Shorter pieces are copied, because a kept view can hold on to a much larger buffer. */
const KEPT_BYTES_MIN = 16_384;

export class GatheredBytes {
  /**
   * A list of blocks, because a single growing buffer would be reallocated and copied again and
   * again.
   */
  #blocks: Bytes[] = [];
  /** The used length of the last block. */
  #lastLength = 0;
  length = 0;

  /** The first block. If only `add` was used, it holds at least the first 64 bytes. */
  get first(): Bytes {
    return this.#blocks[0]!;
  }

  /** Copies the piece. */
  add(piece: Bytes): void {
    const count = piece.length;
    const last = this.#blocks.at(-1);
    const fits = last ? Math.min(count, last.length - this.#lastLength) : 0;
    if (last && fits > 0) {
      last.set(piece.subarray(0, fits), this.#lastLength);
      this.#lastLength += fits;
    }
    if (fits < count) {
      const usual = Math.min(BLOCK_BYTES, Math.max(BLOCK_BYTES_MIN, this.length));
      const block = new Uint8Array(Math.max(usual, count - fits));
      block.set(piece.subarray(fits));
      this.#blocks.push(block);
      this.#lastLength = count - fits;
    }
    this.length += count;
  }

  /** Keeps a large piece without copying it. The piece must not change afterward. */
  keep(piece: Bytes): void {
    if (piece.length < KEPT_BYTES_MIN) {
      this.add(piece);
      return;
    }
    const last = this.#blocks.pop();
    if (last) this.#blocks.push(last.subarray(0, this.#lastLength));
    this.#blocks.push(piece);
    this.#lastLength = piece.length;
    this.length += piece.length;
  }

  /** Returns all bytes and hands over their memory. */
  take(): Bytes {
    const last = this.#blocks.pop()?.subarray(0, this.#lastLength) ?? new Uint8Array(0);
    const whole = this.#blocks.length === 0 ? last : concatBytes(...this.#blocks, last);
    this.#blocks = [];
    this.#lastLength = 0;
    this.length = 0;
    return whole;
  }
}
