/**
 * Defines how keys and records are laid out in a store's ordered table.
 *
 *   k <key>              the live key:  mod create version lease value
 *   r <rev>              the log:       this revision's changes, in order, each with the key's
 *                                       new version and the version it replaced
 *   l <lease id>         a lease:       ttl remaining
 *   a <lease id> <key>   key attached to the lease
 *   s                    the state:     revision compacted epochNumber alarms
 *   c                    the store's identity
 *
 * The log records the version before and after each change, so it covers all past revisions.
 * Watches read their events from it. To read at revision R, we start from the live keys and use the
 * log to undo every change after R.
 *
 * With this layout, reads at the latest revision only touch `k`, so deleted keys don't slow them
 * down. Old versions are appended to the log instead of being scattered across the table, and
 * compaction just trims the start of the log.
 */
import {
  allocate,
  type Bytes,
  copyBytes,
  crc32c,
  EMPTY,
  getInt64,
  getUint32,
  getUint48,
  putInt64,
  putUint32,
  putUint48,
  type TableReader,
  writeBytes,
} from 'holdfast/internal';
import type { Header, KeyValue, LeaseId, Revision } from '../model/transaction.ts';

/** The changes of one revision, in order. */
export interface RevisionChanges {
  readonly revision: Revision;
  readonly changes: readonly LoggedChange[];
}

const K = 0x6b;
const R = 0x72;
const L = 0x6c;
const A = 0x61;

export const STATE_KEY: Bytes = Uint8Array.of(0x73);
export const IDENTITY_KEY: Bytes = Uint8Array.of(0x63);

/** The bounds of one section of the table. */
export const LOG_START: Bytes = Uint8Array.of(R);
export const LOG_END: Bytes = Uint8Array.of(R + 1);
export const LEASES_START: Bytes = Uint8Array.of(L);
export const LEASES_END: Bytes = Uint8Array.of(L + 1);
const LIVE_END: Bytes = Uint8Array.of(K + 1);

/** The size of the log in memory. */
export function logBytes(table: TableReader): number {
  return table.bytesOf(R);
}

/** The size of all data in memory: keys, log, leases and their attachments. */
export function dataBytes(table: TableReader): number {
  return table.bytesOf(K) + table.bytesOf(R) + table.bytesOf(L) + table.bytesOf(A);
}

export function liveKey(key: Bytes): Bytes {
  const out = allocate(key.length + 1);
  out[0] = K;
  writeBytes(out, 1, key);
  return out;
}

export function liveEnd(end: Bytes | undefined): Bytes {
  return end === undefined ? LIVE_END : liveKey(end);
}

/** The user's key in a key of section `k`. */
export function keyOfLive(stored: Bytes): Bytes {
  return stored.subarray(1);
}

export function isLiveKey(stored: Bytes): boolean {
  return stored[0] === K;
}

export function isLogKey(stored: Bytes): boolean {
  return stored[0] === R;
}

export function logKey(revision: Revision): Bytes {
  const out = allocate(7);
  out[0] = R;
  putUint48(out, 1, revision);
  return out;
}

export function revisionOfLog(stored: Bytes): Revision {
  return getUint48(stored, 1);
}

export function leaseKey(id: LeaseId): Bytes {
  const out = allocate(9);
  out[0] = L;
  putInt64(out, 1, id);
  return out;
}

export function leaseOfKey(stored: Bytes): LeaseId {
  return getInt64(stored, 1);
}

/** The length of an attachment's key prefix. As the longest prefix, it limits the length of users' keys. */
export const ATTACHMENT_HEAD = 9;

export function attachmentKey(id: LeaseId, key: Bytes): Bytes {
  const out = allocate(ATTACHMENT_HEAD + key.length);
  out[0] = A;
  putInt64(out, 1, id);
  writeBytes(out, ATTACHMENT_HEAD, key);
  return out;
}

/** The start of the range of a lease's attachments. */
export function attachmentStart(id: LeaseId): Bytes {
  return attachmentKey(id, EMPTY);
}

/** The end of that range: the start for the next lease id. */
export function attachmentEnd(id: LeaseId): Bytes {
  const out = attachmentStart(id);
  for (let i = 8; i >= 0; i--) {
    out[i]!++;
    if (out[i] !== 0) break;
  }
  return out;
}

export function keyOfAttachment(stored: Bytes): Bytes {
  return copyBytes(stored, ATTACHMENT_HEAD);
}

const VERSION_HEAD = 26;

/** Encodes a version of a key without the key itself. */
export function encodeVersion(kv: Omit<KeyValue, 'key'>): Bytes {
  const out = allocate(VERSION_HEAD + kv.value.length);
  putUint48(out, 0, kv.modRevision);
  putUint48(out, 6, kv.createRevision);
  putUint48(out, 12, kv.version);
  if (kv.lease !== 0n) putInt64(out, 18, kv.lease);
  writeBytes(out, VERSION_HEAD, kv.value);
  return out;
}

/** The initial checksum of a store. It is not 0, because clients of etcd take that for "no checksum". */
export const HASH_OF_NOTHING = 1;

/** Like `addToHash`, for a version that is already encoded. */
export function hashVersion(hash: number, key: Bytes, record: Bytes): number {
  return crc32c(record, crc32c(key, hash));
}

/** Decodes a version. The value is copied, or left empty with `keysOnly`. */
export function decodeVersion(key: Bytes, record: Bytes, keysOnly = false): KeyValue {
  return {
    key,
    value: keysOnly ? EMPTY : copyBytes(record, VERSION_HEAD),
    createRevision: getUint48(record, 6),
    modRevision: getUint48(record, 0),
    version: getUint48(record, 12),
    lease: leaseOfRecord(record),
  };
}

export function modRevisionOf(record: Bytes): Revision {
  return getUint48(record, 0);
}

export function createRevisionOf(record: Bytes): Revision {
  return getUint48(record, 6);
}

export function versionOf(record: Bytes): number {
  return getUint48(record, 12);
}

/** A view of the record, which must not change. */
export function valueOfRecord(record: Bytes): Bytes {
  return record.subarray(VERSION_HEAD);
}

export function leaseOfRecord(record: Bytes): LeaseId {
  for (let i = 18; i < VERSION_HEAD; i++) if (record[i] !== 0) return getInt64(record, 18);
  return 0n;
}

/** One change in the log. The versions are encoded with `encodeVersion`. */
export interface LoggedChange {
  readonly key: Bytes;
  /** `undefined` if the key was deleted. */
  readonly after: Bytes | undefined;
  /** `undefined` if the key was created. */
  readonly before: Bytes | undefined;
}

/** An encoded change starts with three lengths: key, `after` and `before`. A missing version has length 0. */
const CHANGE_HEAD = 12;

/** One buffer serves all short log records, because each is copied into a table before the next is encoded. */
const shortLog = new ArrayBuffer(65_536);

/** The result is valid until the next call. */
export function encodeLog(changes: readonly LoggedChange[]): Bytes {
  let length = 0;
  for (const { key, after, before } of changes) {
    length += CHANGE_HEAD + key.length + (after?.length ?? 0) + (before?.length ?? 0);
  }
  const isShort = length <= shortLog.byteLength;
  const out = isShort ? new Uint8Array(shortLog, 0, length) : new Uint8Array(length);
  let at = 0;
  for (const { key, after, before } of changes) {
    putUint32(out, at, key.length);
    putUint32(out, at + 4, after?.length ?? 0);
    putUint32(out, at + 8, before?.length ?? 0);
    at = writeBytes(out, at + CHANGE_HEAD, key);
    if (after) at = writeBytes(out, at, after);
    if (before) at = writeBytes(out, at, before);
  }
  return out;
}

/** Counts the changes in a log record. */
export function countLogged(record: Bytes): number {
  let count = 0;
  for (let at = 0; at < record.length; count++) {
    at +=
      CHANGE_HEAD + getUint32(record, at) + getUint32(record, at + 4) + getUint32(record, at + 8);
  }
  return count;
}

/**
 * Visits the changes of a log record in order, as views, until `visit` returns false. Returns the offset from
 * which to continue.
 */
export function visitLog(
  record: Bytes,
  visit: (change: LoggedChange) => boolean,
  from = 0,
): number {
  let at = from;
  while (at < record.length) {
    const key = at + CHANGE_HEAD;
    const after = key + getUint32(record, at);
    const before = after + getUint32(record, at + 4);
    const end = before + getUint32(record, at + 8);
    const change = {
      key: record.subarray(key, after),
      after: before > after ? record.subarray(after, before) : undefined,
      before: end > before ? record.subarray(before, end) : undefined,
    };
    at = end;
    if (!visit(change)) break;
  }
  return at;
}

/** A lease as it is stored for the next start. */
export interface StoredLease {
  /** 0 if the lease cannot be renewed, because it comes from a backup. */
  readonly ttlMs: number;
  /** The remaining time when the lease was written. */
  readonly remainingMs: number;
  /** The time from which `remainingMs` counts. If it is absent, the lease has been renewed since. */
  readonly since?: ClockReading;
}

/** A point in time on two clocks that a later process can read, too. */
export interface ClockReading {
  readonly uptimeMs: number;
  readonly wallMs: number;
  /** A checksum of the boot id; 0 if that is unknown. */
  readonly boot: number;
}

export function encodeLease({ ttlMs, remainingMs, since }: StoredLease): Bytes {
  const out = allocate(since ? 28 : 12);
  putUint48(out, 0, ttlMs);
  putUint48(out, 6, remainingMs);
  if (since) {
    putUint48(out, 12, since.uptimeMs);
    putUint48(out, 18, since.wallMs);
    putUint32(out, 24, since.boot);
  }
  return out;
}

export function decodeLease(record: Bytes): StoredLease {
  const lease = { ttlMs: getUint48(record, 0), remainingMs: getUint48(record, 6) };
  if (record.length === 12) return lease;
  const [uptimeMs, wallMs] = [getUint48(record, 12), getUint48(record, 18)];
  return { ...lease, since: { uptimeMs, wallMs, boot: getUint32(record, 24) } };
}

/** The state of the store. Written when it changes. */
export interface State {
  readonly revision: Revision;
  readonly compactRevision: Revision;
  readonly epochNumber: number;
  /** Puts are refused: the last one found no space, or an administrator set the alarm. */
  readonly noSpace: boolean;
  /** An administrator set the alarm, so it is not cleared automatically. */
  readonly isNoSpaceForced: boolean;
  readonly corrupt: boolean;
}

/** The state of an empty store. It starts at revision 1, as in etcd. */
export const FRESH_STATE: State = {
  revision: 1,
  compactRevision: 0,
  epochNumber: 0,
  noSpace: false,
  isNoSpaceForced: false,
  corrupt: false,
};

/** Avoids object spread, which would cost several microseconds for each commit. */
export function withRevision(state: State, revision: Revision): State {
  const { compactRevision, epochNumber, noSpace, isNoSpaceForced, corrupt } = state;
  return { revision, compactRevision, epochNumber, noSpace, isNoSpaceForced, corrupt };
}

export function headerOf({ revision, epochNumber }: State): Header {
  return { revision, epochNumber };
}

export function encodeState(state: State): Bytes {
  const out = allocate(15);
  putUint48(out, 0, state.revision);
  putUint48(out, 6, state.compactRevision);
  out[12] = state.epochNumber >>> 8;
  out[13] = state.epochNumber;
  out[14] = (state.noSpace ? 1 : 0) | (state.corrupt ? 2 : 0) | (state.isNoSpaceForced ? 4 : 0);
  return out;
}

export function decodeState(record: Bytes | undefined): State {
  if (!record) return FRESH_STATE;
  return {
    revision: getUint48(record, 0),
    compactRevision: getUint48(record, 6),
    epochNumber: record[12]! * 0x100 + record[13]!,
    noSpace: (record[14]! & 1) !== 0,
    isNoSpaceForced: (record[14]! & 4) !== 0,
    corrupt: (record[14]! & 2) !== 0,
  };
}
