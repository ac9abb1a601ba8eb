/**
 * base64url (RFC 4648, section 5) without padding. Decoding is strict: each value has exactly one text. So a
 * text that is compared or signed cannot be altered and still decode to the same value.
 */
import { type Bytes, binaryString, decodeBase64 } from './bytes.ts';

export function toBase64url(bytes: Bytes): string {
  const text = btoa(binaryString(bytes));
  return text.replaceAll('+', '-').replaceAll('/', '_').replaceAll('=', '');
}

/** Returns `undefined` for any text that `toBase64url` does not write. */
export function fromBase64url(text: string): Bytes | undefined {
  const bytes = decodeBase64(text);
  return bytes && toBase64url(bytes) === text ? bytes : undefined;
}
