/**
 * Encodes and decodes a call's status trailers: `grpc-status` and the percent-encoded
 * `grpc-message`.
 */

import type { HoldfastError } from 'holdfast';
import { text, utf8 } from 'holdfast/internal';
import { type Header, type HeaderList, headerValue } from '../http2/headers.ts';
import {
  codeOfHttpStatus,
  errorOf,
  OK,
  plainRpcError,
  type RpcStatus,
  UNKNOWN,
} from '../messages/status.ts';

/** An error that is sent with exactly this code and text. */
export function grpcError(code: number, message: string): HoldfastError {
  return plainRpcError(code, message, errorOf({ code, message }, 'read').code);
}

const UNSAFE = /[^\x20-\x24\x26-\x7e]/;
const MESSAGE_MAX = 4_096;

/** Percent-encodes the UTF-8 bytes of `%` and of everything outside printable ASCII. */
export function encodeMessage(message: string): string {
  const short = message.length > MESSAGE_MAX ? message.slice(0, MESSAGE_MAX) : message;
  // A header value must not begin or end with a space.
  const trimmed = short.trim();
  if (!UNSAFE.test(trimmed)) return trimmed;
  let out = '';
  for (const byte of utf8(trimmed)) {
    out +=
      byte >= 0x20 && byte <= 0x7e && byte !== 0x25
        ? String.fromCharCode(byte)
        : `%${byte < 16 ? '0' : ''}${byte.toString(16).toUpperCase()}`;
  }
  return out;
}

const ESCAPE = /^[0-9a-fA-F]{2}$/;

/** Never throws: keeps invalid escapes as they are, and replaces invalid UTF-8 with U+FFFD. */
export function decodeMessage(encoded: string): string {
  if (!encoded.includes('%')) return encoded;
  const bytes: number[] = [];
  for (let i = 0; i < encoded.length; i++) {
    const code = encoded.charCodeAt(i);
    const digits = code === 0x25 ? encoded.slice(i + 1, i + 3) : '';
    if (ESCAPE.test(digits)) {
      bytes.push(Number.parseInt(digits, 16));
      i += 2;
    } else bytes.push(code & 0xff);
  }
  return text(Uint8Array.from(bytes));
}

/** The trailers of a successful call. Always the same object, so that its encoding is cached. */
export const OK_TRAILERS: HeaderList = Object.freeze([
  Object.freeze(['grpc-status', '0'] as const),
]);

export function statusFields(status: RpcStatus): Header[] {
  const fields: Header[] = [['grpc-status', String(status.code)]];
  if (status.message !== '') fields.push(['grpc-message', encodeMessage(status.message)]);
  return fields;
}

const RECEIVED_OK: RpcStatus = Object.freeze({ code: OK, message: '' });
const DIGITS = /^[0-9]{1,3}$/;

/** The status in the trailers, or undefined if there is none. */
export function receivedStatus(trailers: HeaderList): RpcStatus | undefined {
  const value = headerValue(trailers, 'grpc-status');
  if (value === undefined) return undefined;
  if (value === '0') return RECEIVED_OK;
  const message = decodeMessage(headerValue(trailers, 'grpc-message') ?? '');
  const code = DIGITS.test(value) ? Number(value) : UNKNOWN;
  return { code, message };
}

/** The status for a response that is not gRPC, for example from a proxy. */
export function statusOfHttp(httpStatus: string | undefined, what: string): RpcStatus {
  const number = Number(httpStatus);
  return {
    code: codeOfHttpStatus(number),
    message: `The server didn't respond with gRPC (HTTP ${httpStatus ?? 'without status'}, ${what}).`,
  };
}
