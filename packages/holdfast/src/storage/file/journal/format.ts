/**
 * The journal's batch format. Each batch starts on a new disk sector, with a 52-byte header
 * followed by the changes. Header field sizes are in bytes:
 *
 *   checksum of everything after it (4) · magic and version (4) · length of the changes (4) ·
 *   owner's term (6) · sequence number (6) · previous batch's term (6) and checksum (4) ·
 *   last-in-segment flag (1) · segment size (4) · blank sectors in this batch (4) · unused (1) ·
 *   owner's salt (4) · checksum of the header, starting at the magic (4)
 *
 * Disks write each sector atomically, and segments are zeroed before use. A batch torn by a crash
 * therefore has more blank sectors than its header says, and any other checksum mismatch is
 * corruption. A segment that's smaller than the size recorded in its batches was truncated.
 *
 * A client could store a copy of a batch as a value, and in the remains of a torn batch, that value
 * would look like a later batch. The salt prevents this, because it's random and hidden from
 * clients.
 */
import { crc32 } from 'node:zlib';
import { type Bytes, getUint32, getUint48, putUint32, putUint48 } from '../../../base/bytes.ts';
import { storeTooNew } from '../errors.ts';

export const SECTOR_BYTES = 512;
export const BATCH_HEAD = 52;
/** "Hfj", with the low byte reserved for the format version. */
const MAGIC = 0x48666a00;
const VERSION = 1;
const SEGMENT_BYTES_AT = 35;
const BLANKS_AT = 39;
const SALT_AT = 44;
const HEAD_SUM_AT = 48;

/** A point in the store's history, identified by the last batch up to that point. */
export interface Position {
  readonly term: number;
  readonly sequence: number;
  readonly sum: number;
}

export const START: Position = { term: 0, sequence: 0, sum: 0 };

export interface JournalBatch extends Position {
  /** The previous batch. */
  readonly previous: Position;
  readonly isLastInSegment: boolean;
  /** The size of the segment when it was created. It may have grown since. */
  readonly segmentBytes: number;
  readonly salt: number;
  readonly changes: Bytes;
}

export interface BatchHeadOptions
  extends Pick<JournalBatch, 'term' | 'previous' | 'segmentBytes' | 'salt'> {
  readonly isLast: boolean;
}

/** Writes a batch's header. The changes must already be at offsets `BATCH_HEAD` to `length`. */
export function writeBatchHead(
  buffer: Bytes,
  length: number,
  { term, previous, segmentBytes, salt, isLast }: BatchHeadOptions,
): Position {
  const sequence = previous.sequence + 1;
  putUint32(buffer, 4, MAGIC + VERSION);
  putUint32(buffer, 8, length - BATCH_HEAD);
  putUint48(buffer, 12, term);
  putUint48(buffer, 18, sequence);
  putUint48(buffer, 24, previous.term);
  putUint32(buffer, 30, previous.sum);
  buffer[34] = isLast ? 1 : 0;
  putUint32(buffer, SEGMENT_BYTES_AT, segmentBytes);
  putUint32(buffer, BLANKS_AT, countBlank(buffer, SECTOR_BYTES, length));
  putUint32(buffer, SALT_AT, salt);
  putUint32(buffer, HEAD_SUM_AT, headSum(buffer, 0));
  const sum = crc32(buffer.subarray(4, length));
  putUint32(buffer, 0, sum);
  return { term, sequence, sum };
}

export function roundToSectors(length: number): number {
  return Math.ceil(length / SECTOR_BYTES) * SECTOR_BYTES;
}

/** Decodes the batch at `at`. Returns `undefined` if there isn't one or its checksum is wrong. */
export function decodeBatch(file: Bytes, at: number): JournalBatch | undefined {
  if (at + BATCH_HEAD > file.length) return undefined;
  const magic = getUint32(file, at + 4);
  if (magic - (magic % 256) !== MAGIC) return undefined;
  const end = at + BATCH_HEAD + getUint32(file, at + 8);
  const sum = getUint32(file, at);
  if (end > file.length || crc32(file.subarray(at + 4, end)) !== sum) return undefined;
  if (magic % 256 > VERSION) throw storeTooNew(magic % 256, VERSION);
  const sequence = getUint48(file, at + 18);
  return {
    term: getUint48(file, at + 12),
    sequence,
    sum,
    previous: {
      term: getUint48(file, at + 24),
      sequence: sequence - 1,
      sum: getUint32(file, at + 30),
    },
    isLastInSegment: file[at + 34] === 1,
    segmentBytes: getUint32(file, at + SEGMENT_BYTES_AT),
    salt: getUint32(file, at + SALT_AT),
    changes: file.subarray(at + BATCH_HEAD, end),
  };
}

/**
 * Returns whether the journal ends at `at`, either cleanly or with a batch torn by a crash.
 *
 * `salt` comes from the preceding batches. Omit it if `at` is where the owner's first batch would
 * be. That batch fits in one sector and can't be torn, so the rest of the file must be blank.
 */
export function isTornEnd(file: Bytes, at: number, salt?: number): boolean {
  if (salt === undefined) return isBlank(file, at);
  const hasHead = !isBlank(file, at, at + SECTOR_BYTES);
  if (hasHead && getUint32(file, at + HEAD_SUM_AT) !== headSum(file, at)) return false;
  const end = hasHead ? at + BATCH_HEAD + getUint32(file, at + 8) : at;
  const paddedEnd = at + roundToSectors(end - at);
  for (let next = paddedEnd; next < file.length; next += SECTOR_BYTES) {
    // Check the salt first, so that we never decode a client's value as a batch.
    if (getUint32(file, next + SALT_AT) === salt && decodeBatch(file, next)) return false;
  }
  if (!hasHead) return true;
  // The batch overflowed the segment, and the crash happened before the file grew to fit it.
  if (end > file.length) return file.length >= getUint32(file, at + SEGMENT_BYTES_AT);
  // A crash only loses whole sectors, so a partly zeroed last sector counts as corruption.
  return countBlank(file, at + SECTOR_BYTES, paddedEnd) > getUint32(file, at + BLANKS_AT);
}

function headSum(file: Bytes, at: number): number {
  return crc32(file.subarray(at + 4, at + HEAD_SUM_AT));
}

function countBlank(bytes: Bytes, from: number, to: number): number {
  let count = 0;
  for (let at = from; at < to; at += SECTOR_BYTES) {
    if (isBlank(bytes, at, Math.min(at + SECTOR_BYTES, to))) count++;
  }
  return count;
}

export function isBlank(bytes: Bytes, from = 0, to: number = bytes.length): boolean {
  const end = Math.min(to, bytes.length);
  if (from >= end || bytes[from] !== 0) return from >= end;
  // The first byte is zero, so they're all zero if each byte equals the next. A JavaScript loop
  // would add 14 ms to a takeover for each blank segment.
  return Buffer.compare(bytes.subarray(from, end - 1), bytes.subarray(from + 1, end)) === 0;
}
