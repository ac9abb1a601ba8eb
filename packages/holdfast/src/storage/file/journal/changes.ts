/**
 * Encodes a batch's changes for the journal, and applies them during replay. Each change is:
 *
 *   kind (1 byte) · key length (3) · value length (4) · key · value
 *
 * In addition to its live keys, a server's table has a log record for each revision that lists
 * which keys changed (see `LogEncoding`). For a log record, the journal only stores the number of
 * changes. Replay has just applied those changes, so it can rebuild the record from them.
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
 * A log record, which replay rebuilds from the preceding changes to live keys. The value length
 * field holds the number of changes.
 */
const LOG = 4;

/** Returns an upper bound on a change's encoded size. */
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
  return new HoldfastError('corrupt', "A batch in the store's journal can't be decoded.");
}
