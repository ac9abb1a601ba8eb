/**
 * The checkpoint format. A checkpoint stores the whole table in one file: a head, chunks of records
 * in key order, an empty chunk, and an end marker. Checksums are chained, and the record heap uses
 * loaded chunks directly without copying. Anything after the end marker is reserved disk space.
 *
 * Field sizes are in bytes:
 *
 *   head   magic and version (4) · position: term (6), sequence (6), checksum (4) ·
 *          next segment: term (6), number (6) · pending flag (1) ·
 *          total record size (6) · checksum (4)
 *   chunk  length (4) · checksum (4) · records
 *   end    directory ID, or 0 in a new store (4) · checksum (4)
 */
import { closeSync, openSync, writeFileSync } from 'node:fs';
import type { FileHandle } from 'node:fs/promises';
import { join } from 'node:path';
import { setImmediate as endOfTurn } from 'node:timers/promises';
import { crc32 } from 'node:zlib';
import { type Bytes, getUint32, getUint48, putUint32, putUint48 } from '../../../base/bytes.ts';
import { readFully } from '../../../base/node/directories.ts';
import type { OrderedTable } from '../../table/ordered-table.ts';
import { CHUNK_BYTES } from '../../table/record-heap.ts';
import { damagedFile, storeTooNew } from '../errors.ts';
import { type CheckpointName, checkpointFile } from '../files.ts';
import type { JournalStart } from '../journal/recovery.ts';

/** "Hfc", with the low byte reserved for the format version. */
const MAGIC = 0x48666300;
const VERSION = 1;
const HEAD_BYTES = 43;
const HEAD_SUM_AT = HEAD_BYTES - 4;
const CHUNK_HEAD = 8;
/** Sync after this many bytes, so a journal sync never has to wait for the whole checkpoint. */
const SYNC_BYTES = 2 ** 22;

export interface CheckpointHead extends JournalStart {
  /** Total in-memory size of the records. */
  readonly bytes: number;
}

/** Returns the disk space needed to checkpoint this many bytes of records. */
export function checkpointBytes(recordBytes: number): number {
  return recordBytes + (Math.ceil(recordBytes / (CHUNK_BYTES / 2)) + 3) * CHUNK_HEAD + HEAD_BYTES;
}

function encodeHead({ position, segment, isSegmentPending, bytes }: CheckpointHead): Bytes {
  const head = new Uint8Array(HEAD_BYTES);
  putUint32(head, 0, MAGIC + VERSION);
  putUint48(head, 4, position.term);
  putUint48(head, 10, position.sequence);
  putUint32(head, 16, position.sum);
  putUint48(head, 20, segment.term);
  putUint48(head, 26, segment.number);
  head[32] = isSegmentPending ? 1 : 0;
  putUint48(head, 33, bytes);
  putUint32(head, HEAD_SUM_AT, crc32(head.subarray(0, HEAD_SUM_AT)));
  return head;
}

function decodeHead(head: Bytes, name: string): CheckpointHead {
  const magic = getUint32(head, 0);
  const isOurs = magic - (magic % 256) === MAGIC;
  const sum = crc32(head.subarray(0, HEAD_SUM_AT));
  if (!isOurs || sum !== getUint32(head, HEAD_SUM_AT)) throw damagedFile(name);
  if (magic % 256 > VERSION) throw storeTooNew(magic % 256, VERSION);
  return {
    position: {
      term: getUint48(head, 4),
      sequence: getUint48(head, 10),
      sum: getUint32(head, 16),
    },
    segment: { term: getUint48(head, 20), number: getUint48(head, 26) },
    isSegmentPending: head[32] === 1,
    bytes: getUint48(head, 33),
  };
}

export interface CheckpointOptions {
  /** Identifies the directory, so that we can detect a checkpoint copied from another one. */
  readonly directoryId?: number;
  readonly signal?: AbortSignal;
  readonly pace?: Pace | undefined;
}

/** Called after each chunk with the fraction of the table written so far, from 0 to 1. */
export type Pace = (part: number) => { readonly isBehind: boolean };

/** Writes a checkpoint at the start of the file. The table must not change during the write. */
export async function writeCheckpoint(
  file: FileHandle,
  table: OrderedTable,
  start: JournalStart,
  { directoryId = 0, signal, pace }: CheckpointOptions = {},
): Promise<void> {
  const { recordBytes } = table;
  let [written, synced, isBehind] = [0, 0, false];
  const head = encodeHead({ ...start, bytes: recordBytes });
  // On an open file handle, `writeFile` continues from the current position.
  await file.writeFile(head);
  let sum = getUint32(head, HEAD_SUM_AT);
  for (const chunk of table.chunks(CHUNK_HEAD)) {
    signal?.throwIfAborted();
    putUint32(chunk, 0, chunk.length - CHUNK_HEAD);
    sum = crc32(chunk.subarray(CHUNK_HEAD), sum);
    putUint32(chunk, 4, sum);
    // Every `await` lets another batch of commits run. If the checkpoint is falling behind, catch
    // up by writing synchronously and only yielding for syncs.
    if (isBehind) writeFileSync(file.fd, chunk);
    else await file.writeFile(chunk).then(() => endOfTurn());
    written += chunk.length - CHUNK_HEAD;
    isBehind = pace?.(written / recordBytes).isBehind ?? false;
    if (written - synced < SYNC_BYTES) continue;
    await file.datasync();
    synced = written;
  }
  signal?.throwIfAborted();
  await file.writeFile(encodeEnd(sum, directoryId));
  await file.sync();
}

function encodeEnd(sum: number, directoryId: number): Bytes {
  const end = new Uint8Array(2 * CHUNK_HEAD);
  putUint32(end, 4, sum);
  putUint32(end, 8, directoryId);
  putUint32(end, 12, crc32(end.subarray(8, 12), sum));
  return end;
}

/** Reads and verifies a checkpoint. First calls `ensureFits` with the memory that it will need. */
export async function loadCheckpoint(
  directory: string,
  name: CheckpointName,
  table: OrderedTable,
  ensureFits: (bytes: number) => void = () => {},
): Promise<CheckpointHead & { readonly directoryId: number }> {
  const fd = openSync(join(directory, checkpointFile(name)), 'r');
  try {
    const bytes = readExactly(fd, HEAD_BYTES, name);
    const head = decodeHead(bytes, checkpointFile(name));
    ensureFits(head.bytes);
    let sum = getUint32(bytes, HEAD_SUM_AT);
    for (;;) {
      const chunkHead = readExactly(fd, CHUNK_HEAD, name);
      const length = getUint32(chunkHead, 0);
      // Don't let a corrupt length trigger an unbounded allocation.
      if (length > head.bytes) throw damagedFile(checkpointFile(name));
      const records = readExactly(fd, length, name);
      if (length > 0) sum = crc32(records, sum);
      if (sum !== getUint32(chunkHead, 4)) throw damagedFile(checkpointFile(name));
      if (length === 0) break;
      table.appendChunk(records);
      await endOfTurn();
    }
    if (table.recordBytes !== head.bytes) throw damagedFile(checkpointFile(name));
    const end = readExactly(fd, CHUNK_HEAD, name);
    if (crc32(end.subarray(0, 4), sum) !== getUint32(end, 4))
      throw damagedFile(checkpointFile(name));
    return { ...head, directoryId: getUint32(end, 0) };
  } finally {
    closeSync(fd);
  }
}

function readExactly(fd: number, length: number, name: CheckpointName): Bytes {
  const bytes = new Uint8Array(length);
  if (!readFully(fd, bytes)) throw damagedFile(checkpointFile(name));
  return bytes;
}
