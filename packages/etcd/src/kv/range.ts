/** Key ranges, in the form that etcd's requests use. */
import type { Bytes } from 'holdfast/internal';

export interface KeyRange {
  readonly key: Bytes;
  /**
   * The exclusive end of the range. Omit it for a single key, or use one zero byte for no upper
   * bound.
   */
  readonly end?: Bytes | undefined;
}

const ZERO: Bytes = Uint8Array.of(0);

/** Returns the first key after `key` in byte order. */
export function keyAfter(key: Bytes): Bytes {
  const after = new Uint8Array(key.length + 1);
  after.set(key);
  return after;
}

/** Returns the range of all keys that start with `prefix`. An empty prefix matches every key. */
export function prefixRange(prefix: Bytes): KeyRange {
  return { key: prefix.length > 0 ? prefix : ZERO, end: prefixEnd(prefix) };
}

/** Increments the last byte that's below 0xff, and drops the bytes after it. */
function prefixEnd(prefix: Bytes): Bytes {
  const last = prefix.findLastIndex((byte) => byte < 0xff);
  if (last < 0) return ZERO;
  // `slice` would share the memory if this is a `Buffer`.
  const end = new Uint8Array(prefix.subarray(0, last + 1));
  end[last]!++;
  return end;
}
