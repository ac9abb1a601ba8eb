/** Formats keys and values for display. JSON is indented, and binary data is shown as hex. */
import { type Bytes, equalBytes, text, toHex, utf8 } from '../../holdfast/src/base/bytes.ts';

const SHOWN_MAX = 20_000;
const INDENTED_MAX = 10 * SHOWN_MAX;

export function formatValue(value: Bytes): string {
  const rest = value.length > SHOWN_MAX ? `\n… ${value.length - SHOWN_MAX} more bytes` : '';
  const shown = value.subarray(0, SHOWN_MAX);
  try {
    // With `stream` the decoder leaves out a character that the limit has cut in two.
    const decoder = new TextDecoder('utf-8', { fatal: true });
    const found = decoder.decode(shown, { stream: rest !== '' });
    return rest === '' ? indentJson(found) : found + rest;
  } catch {
    return toHex(shown).replace(/(.{2})(?=.)/g, '$1 ') + rest;
  }
}

function indentJson(found: string): string {
  // Parsing would round long numbers, such as the ids of leases.
  if (!/^[[{]/.test(found) || /[:,[]\s*-?[\d.]{16}/.test(found)) return found;
  try {
    const indented = JSON.stringify(JSON.parse(found), undefined, 2);
    // The indentation of nested lists grows with the square of their depth.
    return indented.length > INDENTED_MAX ? found : indented;
  } catch {
    return found;
  }
}

const HEX = /^0x((?:[0-9a-f]{2})+)$/;

/** A key as text for lists and addresses; `parseKey` is the inverse. */
export function formatKey(key: Bytes): string {
  const name = text(key);
  return equalBytes(utf8(name), key) && !HEX.test(name) ? name : `0x${toHex(key)}`;
}

export function parseKey(name: string): Bytes {
  const [, digits] = HEX.exec(name) ?? [];
  if (digits === undefined) return utf8(name);
  return Uint8Array.from(digits.match(/../g)!, (digit) => Number.parseInt(digit, 16));
}
