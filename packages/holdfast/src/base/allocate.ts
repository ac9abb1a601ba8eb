/**
 * A slab allocator for short byte arrays, such as keys and records.
 *
 * A `Uint8Array` with its own buffer is expensive to allocate and collect. (Arrays of up to 64
 * bytes only pay that cost once you create a view of them.) We avoid it by carving short arrays out
 * of a shared slab. Pieces are never reused, and a slab stays in memory as long as any of its
 * pieces does.
 *
 * Because pieces share a `buffer`, always pass the array instead of `array.buffer`, and never
 * transfer either one to another thread.
 */

/**
 * Slabs are small, because a hostile client could make each piece we retain pin a separate slab.
 */
const SLAB_BYTES = 2_048;
/** Larger arrays get their own buffer, because too few would fit in a slab. */
const PIECE_BYTES_MAX = 512;

let slab = new ArrayBuffer(SLAB_BYTES);
let used = 0;

/** Returns a new zero-filled array. */
export function allocate(length: number): Uint8Array {
  if (length > PIECE_BYTES_MAX) return new Uint8Array(length);
  if (used + length > SLAB_BYTES) {
    slab = new ArrayBuffer(SLAB_BYTES);
    used = 0;
  }
  const piece = new Uint8Array(slab, used, length);
  used += length;
  return piece;
}

/** Copies `source` from `start` to `end`, exclusive. */
export function copyBytes(source: Uint8Array, start = 0, end: number = source.length): Uint8Array {
  const length = end - start;
  const copy = allocate(length);
  if (length > COPIED_IN_LOOP_MAX) copy.set(source.subarray(start, end));
  else for (let i = 0; i < length; i++) copy[i] = source[start + i]!;
  return copy;
}

/** Writes `source` into `target` at `at` and returns the offset after it. */
export function writeBytes(target: Uint8Array, at: number, source: Uint8Array): number {
  const { length } = source;
  if (length > WRITTEN_IN_LOOP_MAX) target.set(source, at);
  else for (let i = 0; i < length; i++) target[at + i] = source[i]!;
  return at + length;
}

/**
 * Up to these lengths, a loop is faster than native calls. The threshold is higher for `copyBytes`,
 * which would need two calls (`subarray` and `set`).
 */
const WRITTEN_IN_LOOP_MAX = 16;
const COPIED_IN_LOOP_MAX = 64;
