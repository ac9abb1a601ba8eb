/**
 * Key ranges come in two forms. Requests use `KeyRange`, where a missing `end` means a single key
 * and an `end` of one zero byte means every key from `key` onward. `Interval` is the parsed form.
 * All other code uses `Interval`, so evaluation and authorization can't interpret a request
 * differently.
 */
import { type Bytes, compareBytes, equalBytes } from 'holdfast/internal';

export interface KeyRange {
  readonly key: Bytes;
  readonly end?: Bytes | undefined;
}

export interface Interval {
  readonly start: Bytes;
  /** Exclusive; `undefined` is unbounded. */
  readonly end: Bytes | undefined;
  readonly single: boolean;
}

const FROM_KEY: Bytes = Uint8Array.of(0);

/** Whether the range is a single key. */
export function isSingle({ end }: KeyRange): boolean {
  return !end || end.length === 0;
}

export function interval(range: KeyRange): Interval {
  const { key, end } = range;
  if (!end || isSingle(range)) return { start: key, end: keyAfter(key), single: true };
  if (end.length === 1 && end[0] === 0) return { start: key, end: undefined, single: false };
  return { start: key, end, single: false };
}

/** The first key after `key` in byte order. */
export function keyAfter(key: Bytes): Bytes {
  const after = new Uint8Array(key.length + 1);
  after.set(key);
  return after;
}

export function isEmptyInterval(range: Interval): boolean {
  return range.end !== undefined && compareBytes(range.start, range.end) >= 0;
}

export function contains(range: Interval, key: Bytes): boolean {
  return (
    compareBytes(key, range.start) >= 0 &&
    (range.end === undefined || compareBytes(key, range.end) < 0)
  );
}

/** Like `contains`, for a `KeyRange`. Fast for single keys. */
export function includesKey(range: KeyRange, key: Bytes): boolean {
  return isSingle(range) ? equalBytes(range.key, key) : contains(interval(range), key);
}

/** The range of all keys that begin with `prefix`. An empty prefix means all keys. */
export function prefixRange(prefix: Bytes): KeyRange {
  if (prefix.length === 0) return { key: FROM_KEY, end: FROM_KEY };
  return { key: prefix, end: prefixEnd(prefix) };
}

/** The end of a prefix range: the last byte below 0xff is incremented, and the bytes after it are removed. */
export function prefixEnd(prefix: Bytes): Bytes {
  for (let i = prefix.length - 1; i >= 0; i--) {
    if (prefix[i]! < 0xff) {
      // `slice` would share the memory if this is a `Buffer`.
      const end = new Uint8Array(prefix.subarray(0, i + 1));
      end[i]!++;
      return end;
    }
  }
  return FROM_KEY;
}

/** The range of all keys from `key` on. */
export function fromKey(key: Bytes): KeyRange {
  return { key, end: FROM_KEY };
}
