/** Encodes and decodes SETTINGS frames (RFC 9113, section 6.5). */
import { type Bytes, getUint32, putUint32 } from 'holdfast/internal';
import { type Fault, FLOW_CONTROL_ERROR, protocolError } from './errors.ts';

export interface Settings {
  readonly headerTableSize: number;
  /** 0 or 1. */
  readonly enablePush: number;
  readonly maxConcurrentStreams: number;
  readonly initialWindowSize: number;
  readonly maxFrameSize: number;
  readonly maxHeaderListSize: number;
}

/** The initial values of RFC 9113, which apply until SETTINGS change them. */
export const INITIAL_SETTINGS: Settings = Object.freeze({
  headerTableSize: 4_096,
  enablePush: 1,
  maxConcurrentStreams: Number.POSITIVE_INFINITY,
  initialWindowSize: 65_535,
  maxFrameSize: 16_384,
  maxHeaderListSize: Number.POSITIVE_INFINITY,
});

export const WINDOW_MAX = 0x7fffffff;
const FRAME_BYTES_MIN = 16_384;
const FRAME_BYTES_MAX = 16_777_215;
export const ENTRY_BYTES = 6;

/** The settings by their number in a frame, which begins with 1. */
const NAMES: readonly (keyof Settings | undefined)[] = [
  undefined,
  'headerTableSize',
  'enablePush',
  'maxConcurrentStreams',
  'initialWindowSize',
  'maxFrameSize',
  'maxHeaderListSize',
];

type Entry = readonly [name: keyof Settings, value: number];

/** The known entries in `bytes[start, end)`, in order. */
export function readEntries(bytes: Bytes, start: number, end: number): Entry[] {
  const entries: Entry[] = [];
  for (let at = start; at < end; at += ENTRY_BYTES) {
    const name = NAMES[bytes[at]! * 256 + bytes[at + 1]!];
    if (name) entries.push([name, getUint32(bytes, at + 2)]);
  }
  return entries;
}

/** The fault for an entry that the peer must not send, or undefined if the entry is valid. */
export function entryFault([name, value]: Entry, isFromServer: boolean): Fault | undefined {
  switch (name) {
    case 'enablePush':
      if (value > 1) return protocolError('ENABLE_PUSH is neither 0 nor 1');
      return value === 1 && isFromServer
        ? protocolError('a server sent ENABLE_PUSH = 1')
        : undefined;
    case 'initialWindowSize':
      if (value > WINDOW_MAX) {
        return { code: FLOW_CONTROL_ERROR, reason: 'INITIAL_WINDOW_SIZE is too large' };
      }
      return undefined;
    case 'maxFrameSize':
      return value < FRAME_BYTES_MIN || value > FRAME_BYTES_MAX
        ? protocolError('MAX_FRAME_SIZE is out of range')
        : undefined;
    default:
      return undefined;
  }
}

/** The payload with all values that differ from the initial ones. */
export function encodeSettings(settings: Settings): Bytes {
  const changed = NAMES.flatMap((name, id) =>
    name && settings[name] !== INITIAL_SETTINGS[name] ? [{ id, value: settings[name] }] : [],
  );
  const bytes = new Uint8Array(changed.length * ENTRY_BYTES);
  changed.forEach(({ id, value }, i) => {
    bytes[i * ENTRY_BYTES + 1] = id;
    putUint32(bytes, i * ENTRY_BYTES + 2, value);
  });
  return bytes;
}
