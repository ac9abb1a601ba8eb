/**
 * Encodes the changes of a batch for the journal, and applies them when the journal is replayed.
 *
 *   kind (1 byte) · length of the key (3) · length of the value (4) · key · value
 *
 * A server's table has the live keys, and a log record for each revision (see `LogEncoding`). A log record
 * lists the changes of live keys in its revision. The journal stores only the number of these changes,
 * because the replay has just applied them and can rebuild the record.
 */
import { writeBytes } from '../../../base/allocate.ts';
import { type Bytes, getUint32, putUint32 } from '../../../base/bytes.ts';
import { HoldfastError } from '../../../model/errors.ts';
import type { Table } from '../../table.ts';
import type { KeyChange, LogEncoding } from '../format.ts';

const CHANGE_HEAD = 8;

const PUT = 1;
const REMOVE = 2;
/** Removes a range of keys. The value is the end of the range. */
const REMOVE_RANGE = 3;
/**
 * A log record. The replay builds it from the preceding changes of live keys. Their count is stored in
 * place of the length of the value.
 */
const LOG = 4;

/** An upper bound for the encoded size of a change. */
export function encodedBytes(key: Bytes, value: Bytes | undefined): number {
  return CHANGE_HEAD + key.length + (value?.length ?? 0);
}

/** Writes a change and returns the offset after it. */
export function writePut(target: Bytes, at: number, key: Bytes, value: Bytes): number {
  return writeBytes(target, write(target, at, PUT, key, value.length), value);
}

export function writeLog(target: Bytes, at: number, key: Bytes, count: number): number {
  return write(target, at, LOG, key, count);
}

export function writeRemove(target: Bytes, at: number, key: Bytes): number {
  return write(target, at, REMOVE, key, 0);
}

export function writeRemoveRange(target: Bytes, at: number, start: Bytes, end: Bytes): number {
  return writeBytes(target, write(target, at, REMOVE_RANGE, start, end.length), end);
}

function write(target: Bytes, at: number, kind: number, key: Bytes, length: number): number {
  putUint32(target, at, kind * 2 ** 24 + key.length);
  putUint32(target, at + 4, length);
  return writeBytes(target, at + CHANGE_HEAD, key);
}

/** Applies the changes of one batch, in order. */
export function applyChanges(table: Table, changes: Bytes, log: LogEncoding | undefined): void {
  const logged: KeyChange[] = [];
  for (let at = 0; at < changes.length; ) {
    if (at + CHANGE_HEAD > changes.length) throw unreadable();
    const kind = changes[at]!;
    const length = getUint32(changes, at + 4);
    const keyEnd = at + CHANGE_HEAD + getUint32(changes, at) - kind * 2 ** 24;
    const end = kind === LOG ? keyEnd : keyEnd + length;
    if (end > changes.length) throw unreadable();
    const key = changes.subarray(at + CHANGE_HEAD, keyEnd);
    const value = changes.subarray(keyEnd, end);
    if (kind === LOG) {
      if (!log || length > logged.length) throw unreadable();
      table.put(key, log.encode(logged.splice(logged.length - length)));
    } else if (kind === REMOVE_RANGE) {
      table.removeRange(key, value);
    } else if (kind === PUT || kind === REMOVE) {
      const after = kind === PUT ? value : undefined;
      const loggedKey = log?.loggedKey(key);
      if (loggedKey) logged.push({ key: loggedKey, after, before: table.get(key) });
      if (after) table.put(key, after);
      else table.remove(key);
    } else throw unreadable();
    at = end;
  }
}

function unreadable(): HoldfastError {
  return new HoldfastError('corrupt', 'a batch in the journal cannot be decoded');
}
