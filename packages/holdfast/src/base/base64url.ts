/**
 * Unpadded base64url (RFC 4648, section 5). Decoding is strict, so each value has exactly one valid
 * encoding. That way, nobody can alter a signed or compared string and have it decode to the same
 * value.
 */
import { type Bytes, binaryString, decodeBase64 } from './bytes.ts';

export function toBase64url(bytes: Bytes): string {
  const text = btoa(binaryString(bytes));
  return text.replaceAll('+', '-').replaceAll('/', '_').replaceAll('=', '');
}

/** Returns `undefined` for any string that `toBase64url` couldn't have produced. */
export function fromBase64url(text: string): Bytes | undefined {
  const bytes = decodeBase64(text);
  return bytes && toBase64url(bytes) === text ? bytes : undefined;
}
