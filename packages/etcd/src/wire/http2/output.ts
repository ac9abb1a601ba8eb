/**
 * A connection's output buffer, which grows as needed and is drained once per event loop turn.
 *
 * Buffers come from a shared pool, so an idle connection doesn't hold one, and a busy connection
 * writes to memory that's already in the CPU cache.
 */
import { type Bytes, EMPTY } from 'holdfast/internal';

const FIRST_BYTES = 16_384;
/** Larger buffers are rarely needed, so the pool does not keep them. */
const KEPT_BYTES_MAX = 262_144;
const KEPT_MAX = 32;

export class BufferPool {
  readonly #spare: Bytes[] = [];

  acquire(): Bytes {
    return this.#spare.pop() ?? new Uint8Array(FIRST_BYTES);
  }

  /** The caller must not use the buffer afterward. */
  release(buffer: Bytes): void {
    if (buffer.length > KEPT_BYTES_MAX || buffer.length < FIRST_BYTES) return;
    if (this.#spare.length < KEPT_MAX) this.#spare.push(buffer);
  }
}

export class OutputBuffer {
  readonly #pool: BufferPool;
  /** Encoders write into it directly, between the offset from `reserve` and `length`. */
  bytes: Bytes = EMPTY;
  length = 0;

  constructor(pool: BufferPool) {
    this.#pool = pool;
  }

  /** Appends `count` bytes for the caller to fill, and returns their offset. */
  reserve(count: number): number {
    const offset = this.length;
    const length = offset + count;
    if (length > this.bytes.length) this.#grow(length);
    this.length = length;
    return offset;
  }

  byte(value: number): void {
    if (this.length === this.bytes.length) this.#grow(this.length + 1);
    this.bytes[this.length++] = value;
  }

  append(bytes: Bytes): void {
    const count = bytes.length;
    const offset = this.reserve(count);
    if (count > 48) this.bytes.set(bytes, offset);
    else for (let i = 0; i < count; i++) this.bytes[offset + i] = bytes[i]!;
  }

  /** Copies the bytes from `start` on. */
  copy(start: number): Bytes {
    return this.bytes.slice(start, this.length);
  }

  /** Hands over the written bytes. Pass them to `giveBack` when they have been sent. */
  take(): Bytes {
    const taken = this.bytes.subarray(0, this.length);
    this.bytes = EMPTY;
    this.length = 0;
    return taken;
  }

  /** Returns a buffer from `take` to the pool. */
  giveBack(taken: Bytes): void {
    this.#pool.release(new Uint8Array(taken.buffer));
  }

  #grow(needed: number): void {
    if (this.bytes.length === 0) this.bytes = this.#pool.acquire();
    if (needed <= this.bytes.length) return;
    const larger = new Uint8Array(Math.max(needed, this.bytes.length * 2));
    larger.set(this.bytes.subarray(0, this.length));
    this.#pool.release(this.bytes);
    this.bytes = larger;
  }
}
