/**
 * A slab allocator for short byte arrays, such as keys and records.
 *
 * A `Uint8Array` with its own buffer is expensive to create and to collect. Up to 64 bytes, that cost arises only when
 * a view of the array is taken. So short arrays are pieces of a slab. Each piece is handed out once. A slab stays in
 * memory as long as any of its pieces.
 *
 * A piece shares its `buffer` with others. Pass on the array, never `array.buffer`, and transfer neither.
 */

/** Small, because a client can arrange that each piece that the server keeps for it lies in another slab. */
const SLAB_BYTES = 2_048;
/** Larger arrays get memory of their own, because a slab would hold too few of them. */
const PIECE_BYTES_MAX = 512;

let slab = new ArrayBuffer(SLAB_BYTES);
let used = 0;

/** A new array, all zero. */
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

/** Up to these lengths a loop is faster than native calls. `copyBytes` would need two calls: `subarray` and `set`. */
const WRITTEN_IN_LOOP_MAX = 16;
const COPIED_IN_LOOP_MAX = 64;
