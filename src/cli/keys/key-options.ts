/** Options and helpers for the commands that read and write keys. */
import { type Bytes, toHex, utf8 } from '../../base/bytes.ts';
import { type KeyRange, prefixRange } from '../../kv/model/range.ts';
import type { KeyValue } from '../../kv/model/transaction.ts';
import { Command } from '../command.ts';
import { URL_OPTION } from '../options.ts';

export function keyCommand(name: string) {
  return new Command(name)
    .argument('<key>')
    .option('--prefix', 'all keys that begin with the key')
    .option('--json', 'for programs: one JSON object per line')
    .option(...URL_OPTION);
}

export function rangeOf(key: string, isPrefix = false): KeyRange {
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
