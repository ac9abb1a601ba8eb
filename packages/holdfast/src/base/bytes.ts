/** Byte array helpers: comparison, concatenation, string conversion, and fixed-width integers. */
import { allocate, copyBytes } from './allocate.ts';

export type Bytes = Uint8Array;

export const EMPTY: Bytes = new Uint8Array(0);

const encoder = new TextEncoder();
/** Preserve a leading U+FEFF. Otherwise, two different keys could decode to the same string. */
const decoder = new TextDecoder('utf-8', { ignoreBOM: true });

/** Short strings are encoded here and then copied, which is several times faster than `encode`. */
const scratch = new Uint8Array(768);

export function utf8(text: string): Bytes {
  // A UTF-16 code unit takes at most three bytes.
  if (text.length * 3 > scratch.length) return encoder.encode(text);
  return copyBytes(scratch, 0, encoder.encodeInto(text, scratch).written);
}

export function text(bytes: Bytes): string {
  return decoder.decode(bytes);
}

interface NodeBuffer {
  compare(a: Bytes, b: Bytes): number;
}

/** Node's native comparison, which isn't available in browsers. */
const compareNatively = (globalThis as { readonly Buffer?: NodeBuffer }).Buffer?.compare;
/** Most keys differ within this many bytes, and a loop beats a native call at that length. */
const LOOP_BYTES_MAX = 64;

/** Compares unsigned bytes lexicographically, so a prefix sorts before anything that extends it. */
export function compareBytes(a: Bytes, b: Bytes): number {
  const shorter = Math.min(a.length, b.length);
  const looped = compareNatively ? Math.min(shorter, LOOP_BYTES_MAX) : shorter;
  for (let i = 0; i < looped; i++) {
    const difference = a[i]! - b[i]!;
    if (difference !== 0) return difference;
  }
  return looped < shorter ? compareNatively!(a, b) : a.length - b.length;
}

export function equalBytes(a: Bytes, b: Bytes): boolean {
  return a.length === b.length && compareBytes(a, b) === 0;
}

export function concatBytes(...parts: readonly Bytes[]): Bytes {
  let length = 0;
  for (const part of parts) length += part.length;
  const whole = allocate(length);
  let offset = 0;
  for (const part of parts) {
    whole.set(part, offset);
    offset += part.length;
  }
  return whole;
}

export function toHex(bytes: Bytes): string {
  let out = '';
  for (const byte of bytes) out += byte.toString(16).padStart(2, '0');
  return out;
}

/** Writes an integer below 2^48 as six big-endian bytes, so byte order matches numeric order. */
export function putUint48(target: Bytes, offset: number, value: number): void {
  const high = Math.floor(value / 2 ** 32);
  target[offset] = high >>> 8;
  target[offset + 1] = high;
  target[offset + 2] = value >>> 24;
  target[offset + 3] = value >>> 16;
  target[offset + 4] = value >>> 8;
  target[offset + 5] = value;
}

export function getUint48(source: Bytes, offset: number): number {
  const high = source[offset]! * 0x100 + source[offset + 1]!;
  const low =
    source[offset + 2]! * 0x1000000 +
    ((source[offset + 3]! << 16) | (source[offset + 4]! << 8) | source[offset + 5]!);
  return high * 2 ** 32 + low;
}

export function putUint32(target: Bytes, offset: number, value: number): void {
  target[offset] = value >>> 24;
  target[offset + 1] = value >>> 16;
  target[offset + 2] = value >>> 8;
  target[offset + 3] = value;
}

export function getUint32(source: Bytes, offset: number): number {
  return (
    source[offset]! * 0x1000000 +
    ((source[offset + 1]! << 16) | (source[offset + 2]! << 8) | source[offset + 3]!)
  );
}
