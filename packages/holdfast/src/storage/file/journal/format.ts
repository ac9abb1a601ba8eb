/**
 * A batch of changes in the journal: a head of 52 bytes, then the changes, in disk sectors of its own.
 *
 *   checksum of all that follows (4) · magic and version (4) · length of the changes (4) ·
 *   term of the owner (6) · sequence number (6) · term (6), checksum (4) of the batch before ·
 *   whether the journal goes on in the next segment (1) · size of this segment (4) ·
 *   number of blank sectors in this batch (4) · unused (1) · salt of the owner (4) · checksum of the head
 *   since the magic (4)
 *
 * A disk writes each sector atomically, and a segment is zeroed before it is used. So a batch that a crash has
 * torn has more blank sectors than its head says. Every other batch with a wrong checksum is damaged. A segment
 * that is shorter than its batches say has been truncated.
 *
 * A client may store a copy of a batch as a value. In the remains of a torn batch it would look like a later
 * batch. The salt tells them apart: it is random, and clients cannot know it.
 */
import { crc32 } from 'node:zlib';
import { type Bytes, getUint32, getUint48, putUint32, putUint48 } from '../../../base/bytes.ts';
import { storeTooNew } from '../errors.ts';

export const SECTOR_BYTES = 512;
export const BATCH_HEAD = 52;
/** "Hfj". The lowest byte is the version of the format. */
const MAGIC = 0x48666a00;
const VERSION = 1;
const SEGMENT_BYTES_AT = 35;
const BLANKS_AT = 39;
const SALT_AT = 44;
const HEAD_SUM_AT = 48;

/** A position in the history of the store, given by its last batch. */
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

/** Writes the head of a batch. Its changes are in the buffer already, from `BATCH_HEAD` to `length`. */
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

/** Decodes the batch at `at`; `undefined` if there is none, or if its checksum is wrong. */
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
 * Whether the journal ends at `at`, either cleanly or with a batch that a crash has torn. `salt` is the
 * salt of the preceding batches. Without it, `at` is the place of the owner's first batch. That batch is
 * one sector and cannot be torn, so the rest of the file must be blank.
 */
export function isTornEnd(file: Bytes, at: number, salt?: number): boolean {
  if (salt === undefined) return isBlank(file, at);
  const hasHead = !isBlank(file, at, at + SECTOR_BYTES);
  if (hasHead && getUint32(file, at + HEAD_SUM_AT) !== headSum(file, at)) return false;
  const end = hasHead ? at + BATCH_HEAD + getUint32(file, at + 8) : at;
  const paddedEnd = at + roundToSectors(end - at);
  for (let next = paddedEnd; next < file.length; next += SECTOR_BYTES) {
    // Checks the salt first, so that a value of a client is never decoded as a batch.
    if (getUint32(file, next + SALT_AT) === salt && decodeBatch(file, next)) return false;
  }
  if (!hasHead) return true;
  // The batch was longer than the rest of the segment, and the crash came before the file had grown.
  if (end > file.length) return file.length >= getUint32(file, at + SEGMENT_BYTES_AT);
  // A crash loses whole sectors. Zeros beside other bytes in the last sector are damage.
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
  // The first byte is zero, so all are zero if each equals the next. A loop would delay a takeover by 14 ms
  // for each blank segment.
  return Buffer.compare(bytes.subarray(from, end - 1), bytes.subarray(from + 1, end)) === 0;
}
