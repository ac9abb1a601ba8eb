/**
 * Encodes a batch's changes for the journal, and applies them during replay. Each change is:
 *
 *   kind (1 byte) · key length (3) · value length (4) · key · value
 */
import { writeBytes } from '../../../base/allocate.ts';
import { type Bytes, getUint32, putUint32 } from '../../../base/bytes.ts';
import { HoldfastError } from '../../../model/errors.ts';
import type { Table } from '../../table.ts';

const CHANGE_HEAD = 8;

const PUT = 1;
const REMOVE = 2;

/** Returns an upper bound on a change's encoded size. */
export function encodedBytes(key: Bytes, value: Bytes | undefined): number {
  return CHANGE_HEAD + key.length + (value?.length ?? 0);
}

/** Writes a change and returns the offset after it. */
export function writePut(target: Bytes, at: number, key: Bytes, value: Bytes): number {
  return writeBytes(target, write(target, at, PUT, key, value.length), value);
}

export function writeRemove(target: Bytes, at: number, key: Bytes): number {
  return write(target, at, REMOVE, key, 0);
}

function write(target: Bytes, at: number, kind: number, key: Bytes, length: number): number {
  putUint32(target, at, kind * 2 ** 24 + key.length);
  putUint32(target, at + 4, length);
  return writeBytes(target, at + CHANGE_HEAD, key);
}

/** Applies the changes of one batch, in order. */
export function applyChanges(table: Table, changes: Bytes): void {
  for (let at = 0; at < changes.length;) {
    if (at + CHANGE_HEAD > changes.length) throw unreadable();
    const kind = changes[at]!;
    const length = getUint32(changes, at + 4);
    const keyEnd = at + CHANGE_HEAD + getUint32(changes, at) - kind * 2 ** 24;
    const end = keyEnd + length;
    if (end > changes.length) throw unreadable();
    const key = changes.subarray(at + CHANGE_HEAD, keyEnd);
    if (kind === PUT) table.put(key, changes.subarray(keyEnd, end));
    else if (kind === REMOVE) table.remove(key);
    else throw unreadable();
    at = end;
  }
}

function unreadable(): HoldfastError {
  return new HoldfastError('corrupt', "A batch in the store's journal can't be decoded.");
}
