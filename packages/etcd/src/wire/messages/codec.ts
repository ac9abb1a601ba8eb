/**
 * Encodes and decodes protobuf messages. Throws `invalid-argument` if the input is malformed.
 *
 *   const bytes = encode(PutRequest, { key, value });      // never overwritten afterward
 *   const put = decode(PutRequest, bytes);                 // every field is set
 */
import type { Bytes } from 'holdfast/internal';
import type { MessageType } from './descriptor.ts';
import { Reader } from './reader.ts';
import { TOO_LONG, Writer } from './writer.ts';

const writer = new Writer();

export function encode<I extends object>(
  type: Pick<MessageType<object, I>, 'write'>,
  message: I,
): Bytes {
  writer.begin();
  type.write(writer, message);
  return writer.finish();
}

/** The length of the encoded message. Allocates nothing. */
export function encodedLength<I extends object>(
  type: Pick<MessageType<object, I>, 'write'>,
  message: I,
): number {
  writer.begin();
  type.write(writer, message);
  return writer.length;
}

/** Like `encode`, with the gRPC prefix of an uncompressed message. */
export function encodeFramed<I extends object>(
  type: Pick<MessageType<object, I>, 'write'>,
  message: I,
): Bytes {
  writer.begin();
  type.write(writer, message);
  writer.frame(0);
  return writer.finish();
}

/** Encoding this much takes about a millisecond. */
const SHORT_BYTES = 262_144;

/**
 * Like `encodeFramed`, but returns undefined for a long message, which should be encoded in parts.
 */
export function encodeShort<I extends object>(
  type: Pick<MessageType<object, I>, 'write'>,
  message: I,
): Bytes | undefined {
  writer.bytesMax = SHORT_BYTES;
  try {
    return encodeFramed(type, message);
  } catch (error) {
    if (error === TOO_LONG) return undefined;
    throw error;
  } finally {
    writer.bytesMax = Number.POSITIVE_INFINITY;
  }
}

/**
 * The decoded message holds copies, so `bytes` may be reused immediately. Throws
 * `too-many-operations` for more than `fieldsMax` fields, nested messages included.
 */
export function decode<T extends object>(
  type: MessageType<T>,
  bytes: Bytes,
  fieldsMax?: number,
): T {
  // A Buffer's `slice` does not copy.
  const plain =
    bytes.constructor === Uint8Array
      ? bytes
      : new Uint8Array(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  return type.read(new Reader(plain, fieldsMax), type.make());
}
