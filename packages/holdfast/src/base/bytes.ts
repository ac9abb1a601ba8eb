/** Byte strings: comparison, concatenation, text, and the fixed-width numbers in stored records. */
import { allocate, copyBytes } from './allocate.ts';

export type Bytes = Uint8Array;

export const EMPTY: Bytes = new Uint8Array(0);

const encoder = new TextEncoder();
/** By default it would drop U+FEFF at the start, so that two keys could have the same text. */
const decoder = new TextDecoder('utf-8', { ignoreBOM: true });

/** Short text is encoded here and then copied: `encode` costs several times as much. */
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

/** The native functions of Node.js. Browsers have none. */
const native = (globalThis as { readonly Buffer?: NodeBuffer }).Buffer;
const compareNatively = native?.compare;
/** Most keys differ within this length, where a loop is faster. */
const LOOP_BYTES_MAX = 64;

/** Compares unsigned bytes in lexicographic order: a prefix comes before longer strings. */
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
 * A string with one character for each byte, for use as a key of a `Map`. It compares as the bytes do. It is
 * not text.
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

/** JavaScript engines limit the number of arguments of a call. */
const BINARY_PIECE = 4_096;

function fromCodes(bytes: Bytes): string {
  return String.fromCharCode.apply(null, bytes as unknown as number[]);
}

export function fromBinaryString(binary: string): Bytes {
  const bytes = allocate(binary.length);
  for (let i = 0; i < binary.length; i++) bytes[i] = binary.charCodeAt(i);
  return bytes;
}

/** The value of each character in base64 and base64url, and -1 for all other characters. */
const BASE64_VALUES = Int8Array.from({ length: 128 }, (_, code) => {
  const character = String.fromCharCode(code).replace('-', '+').replace('_', '/');
  return 'ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/'.indexOf(character);
});

/**
 * Accepts base64 and base64url, with or without padding. Returns `undefined` for anything else. `atob` is not used: it
 * knows only base64, and converting a few megabytes of base64url takes a second.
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
    // Each character but the first of four completes a byte.
    if (i % 4 > 0) bytes[at++] = bits >> (6 - 2 * (i % 4));
  }
  return bytes;
}

export function toHex(bytes: Bytes): string {
  let out = '';
  for (const byte of bytes) out += byte.toString(16).padStart(2, '0');
  return out;
}

/** Writes an integer below 2^48 as six big-endian bytes, which sort as the numbers do. */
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

/** The same eight bytes as one `bigint` and as two halves, which saves the slow arithmetic of `bigint`. */
const whole = new BigInt64Array(1);
const halves = new Uint32Array(whole.buffer);
/** Index of the lower half; it depends on the byte order of the machine. */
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
