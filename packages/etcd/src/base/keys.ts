/** Helpers for keys, which are byte strings. */
import { type Bytes, text, toHex } from 'holdfast/internal';

export function startsWith(bytes: Bytes, prefix: Bytes): boolean {
  if (bytes.length < prefix.length) return false;
  for (let i = 0; i < prefix.length; i++) if (bytes[i] !== prefix[i]) return false;
  return true;
}

/** The length of a key in stores that must escape zero bytes: each of them counts twice. */
export function escapedLength(bytes: Bytes): number {
  let zeros = 0;
  for (let i = 0; i < bytes.length; i++) if (bytes[i] === 0) zeros++;
  return bytes.length + zeros;
}

const PRINTED_BYTES_MAX = 512;

/** Formats a key for messages: as text if it is printable ASCII, otherwise in hex. A long key is cut. */
export function printable(bytes: Bytes): string {
  if (bytes.length > PRINTED_BYTES_MAX)
    return `${printable(bytes.subarray(0, PRINTED_BYTES_MAX))}…`;
  const plain = bytes.every((byte) => byte >= 0x20 && byte < 0x7f);
  return plain ? text(bytes) : `0x${toHex(bytes)}`;
}
