/** Options and helpers for the commands that read and write keys. */
import { type Bytes, toHex, utf8 } from '../../base/bytes.ts';
import { invalidArgument } from '../../model/errors.ts';
import { type KeyRange, prefixRange } from '../../model/range.ts';
import type { KeyValue } from '../../model/transaction.ts';
import { URL_USAGE } from '../client-options.ts';

export const KEY_OPTIONS = {
  url: { type: 'string' },
  prefix: { type: 'boolean', default: false },
  json: { type: 'boolean', default: false },
} as const;
export const KEY_USAGE: string = `  --prefix               all keys that begin with KEY
  --json                 for programs: one JSON object per line
${URL_USAGE}`;

/** Errors: `invalid-argument`. */
export function rangeOf([key, ...more]: readonly string[], isPrefix: boolean): KeyRange {
  if (key === undefined || more.length > 0) {
    throw invalidArgument('expected one key; quote it if it has spaces');
  }
  if (key === '') {
    const text = 'the key is empty; is a variable of your script missing?';
    throw invalidArgument(text);
  }
  return isPrefix ? prefixRange(utf8(key)) : { key: utf8(key) };
}

/** A key or value that is not valid UTF-8 appears in hexadecimal, as `keyHex` or `valueHex`. */
export function toJson({ key, value, modRevision, lease }: KeyValue): Record<string, unknown> {
  const held = lease ? { lease: lease.toString() } : {};
  return { ...field('key', key), ...field('value', value), revision: modRevision, ...held };
}

function field(name: string, bytes: Bytes): object {
  try {
    return { [name]: new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(bytes) };
  } catch {
    return { [`${name}Hex`]: toHex(bytes) };
  }
}
