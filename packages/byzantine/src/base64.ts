/**
 * Padded base64 and unpadded base64url. Decoding is strict, so each value has exactly one valid
 * encoding. That way, nobody can alter a signed or compared string and have it decode to the same
 * value.
 */
import type { Bytes } from 'holdfast/internal';

export function toBase64(bytes: Bytes): string {
  return Buffer.from(bytes).toString('base64');
}

export function toBase64url(bytes: Bytes): string {
  return Buffer.from(bytes).toString('base64url');
}

/** Returns `undefined` for any string that `toBase64` couldn't have produced. */
export function fromBase64(text: string): Bytes | undefined {
  return decodeStrictly(text, 'base64');
}

/** Returns `undefined` for any string that `toBase64url` couldn't have produced. */
export function fromBase64url(text: string): Bytes | undefined {
  return decodeStrictly(text, 'base64url');
}

function decodeStrictly(text: string, encoding: 'base64' | 'base64url'): Bytes | undefined {
  const bytes = Buffer.from(text, encoding);
  return bytes.toString(encoding) === text ? bytes : undefined;
}
