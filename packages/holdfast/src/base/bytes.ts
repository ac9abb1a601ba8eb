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
  from(
    memory: ArrayBufferLike,
    at: number,
    length: number,
  ): { toString(encoding: 'latin1'): string };
}

/** Node's native helpers, which aren't available in browsers. */
const native = (globalThis as { readonly Buffer?: NodeBuffer }).Buffer;
const compareNatively = native?.compare;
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

/**
 * Returns a string with one character per byte, which is what `btoa` expects. It sorts in the same
 * order as the bytes, but isn't readable text.
 */
export function binaryString(bytes: Bytes): string {
  if (bytes.length <= LOOP_BYTES_MAX) return fromCodes(bytes);
  if (native) return native.from(bytes.buffer, bytes.byteOffset, bytes.length).toString('latin1');
  let out = '';
  for (let i = 0; i < bytes.length; i += BINARY_PIECE) {
    out += fromCodes(bytes.subarray(i, i + BINARY_PIECE));
  }
  return out;
}

/** Long arrays are converted in pieces, because JavaScript engines limit argument counts. */
const BINARY_PIECE = 4_096;

function fromCodes(bytes: Bytes): string {
  return String.fromCharCode.apply(null, bytes as unknown as number[]);
}

/** Maps each base64 and base64url character to its value, and any other character to -1. */
const BASE64_VALUES = Int8Array.from({ length: 128 }, (_, code) => {
  const character = String.fromCharCode(code).replace('-', '+').replace('_', '/');
  return 'ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/'.indexOf(character);
});

/**
 * Decodes base64 or base64url, with or without padding, and returns `undefined` for anything else.
 * We avoid `atob` because it only accepts base64, and converting a few megabytes from base64url
 * first takes a second.
 */
export function decodeBase64(value: string): Bytes | undefined {
  let { length } = value;
  if (length % 4 === 0 && value.endsWith('=')) length -= value.endsWith('==') ? 2 : 1;
  if (length % 4 === 1) return undefined;
  const bytes = allocate(Math.floor((length * 3) / 4));
  for (let i = 0, at = 0, bits = 0; i < length; i++) {
    const sextet = BASE64_VALUES[value.charCodeAt(i)] ?? -1;
    if (sextet < 0) return undefined;
    bits = (bits << 6) | sextet;
    // In each group of four characters, all but the first complete a byte.
    if (i % 4 > 0) bytes[at++] = bits >> (6 - 2 * (i % 4));
  }
  return bytes;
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

/** Two views of the same eight bytes, which let us avoid slow `bigint` arithmetic. */
const whole = new BigInt64Array(1);
const halves = new Uint32Array(whole.buffer);
/** The index of the low half, which depends on the machine's endianness. */
const LOW = new Uint8Array(Uint32Array.of(1).buffer)[0] === 1 ? 0 : 1;

/** Writes a signed 64-bit integer as eight big-endian bytes. */
export function putInt64(target: Bytes, offset: number, value: bigint): void {
  whole[0] = value;
  putUint32(target, offset, halves[1 - LOW]!);
  putUint32(target, offset + 4, halves[LOW]!);
}

export function getInt64(source: Bytes, offset: number): bigint {
  halves[1 - LOW] = getUint32(source, offset);
  halves[LOW] = getUint32(source, offset + 4);
  return whole[0]!;
}
