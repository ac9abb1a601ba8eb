/** HTTP/2 frame constants (RFC 9113, section 6) and the frame header format. */
import { type Bytes, utf8 } from 'holdfast/internal';

export const DATA = 0x0;
export const HEADERS = 0x1;
export const PRIORITY = 0x2;
export const RST_STREAM = 0x3;
export const SETTINGS = 0x4;
export const PUSH_PROMISE = 0x5;
export const PING = 0x6;
export const GOAWAY = 0x7;
export const WINDOW_UPDATE = 0x8;
export const CONTINUATION = 0x9;

export const END_STREAM = 0x1;
export const ACK = 0x1;
export const END_HEADERS = 0x4;
export const PADDED = 0x8;
export const WITH_PRIORITY = 0x20;

export const FRAME_HEADER_BYTES = 9;

/** The first bytes of every client connection (section 3.4). */
export const PREFACE: Bytes = utf8('PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n');

/** Writes the nine-byte frame header. */
export function putFrameHeader(
  target: Bytes,
  offset: number,
  length: number,
  type: number,
  flags: number,
  stream: number,
): void {
  target[offset] = length >>> 16;
  target[offset + 1] = length >>> 8;
  target[offset + 2] = length;
  target[offset + 3] = type;
  target[offset + 4] = flags;
  target[offset + 5] = stream >>> 24;
  target[offset + 6] = stream >>> 16;
  target[offset + 7] = stream >>> 8;
  target[offset + 8] = stream;
}
