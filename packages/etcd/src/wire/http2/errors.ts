/**
 * Defines the error codes from RFC 9113, section 7, and the `Fault` type for protocol violations.
 */

export const NO_ERROR = 0x0;
export const PROTOCOL_ERROR = 0x1;
export const INTERNAL_ERROR = 0x2;
export const FLOW_CONTROL_ERROR = 0x3;
export const SETTINGS_TIMEOUT = 0x4;
export const STREAM_CLOSED = 0x5;
export const FRAME_SIZE_ERROR = 0x6;
export const REFUSED_STREAM = 0x7;
export const CANCEL = 0x8;
export const COMPRESSION_ERROR = 0x9;
export const ENHANCE_YOUR_CALM = 0xb;

const NAMES = [
  'NO_ERROR',
  'PROTOCOL_ERROR',
  'INTERNAL_ERROR',
  'FLOW_CONTROL_ERROR',
  'SETTINGS_TIMEOUT',
  'STREAM_CLOSED',
  'FRAME_SIZE_ERROR',
  'REFUSED_STREAM',
  'CANCEL',
  'COMPRESSION_ERROR',
  'CONNECT_ERROR',
  'ENHANCE_YOUR_CALM',
  'INADEQUATE_SECURITY',
  'HTTP_1_1_REQUIRED',
] as const;

/** The name of an error code. An unknown code is formatted as a number. */
export function errorName(code: number): string {
  return NAMES[code] ?? `0x${code.toString(16)}`;
}

/** The reason for which we close a connection. It is sent in the GOAWAY frame. */
export interface Fault {
  readonly code: number;
  readonly reason: string;
}

export function protocolError(reason: string): Fault {
  return { code: PROTOCOL_ERROR, reason };
}

export function frameSizeError(reason: string): Fault {
  return { code: FRAME_SIZE_ERROR, reason };
}

export function floodError(reason: string): Fault {
  return { code: ENHANCE_YOUR_CALM, reason };
}

export function windowOverflow(): Fault {
  return { code: FLOW_CONTROL_ERROR, reason: 'a flow-control window exceeds 2^31-1' };
}
