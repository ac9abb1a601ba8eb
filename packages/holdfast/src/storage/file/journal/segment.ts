/**
 * Journal segments. Each starts as a zero-filled file that batches then overwrite. Because its disk
 * blocks are preallocated, a sync doesn't have to write metadata, and a write can't fail on a full
 * disk.
 */
import { constants, existsSync, fstatSync, openSync, type Stats } from 'node:fs';
import { type FileHandle, open, readFile, rename, rm, statfs } from 'node:fs/promises';
import { join } from 'node:path';
import { EMPTY } from '../../../base/bytes.ts';
import { setPermissions, syncDirectory } from '../../../base/node/directories.ts';
import { type SegmentName, SPARE_JOURNAL, segmentFile } from '../files.ts';
import type { OwnerCheck } from '../owner.ts';
import { isBlank, SECTOR_BYTES } from './format.ts';

/**
 * The write size for zeroing a segment. Linux caches a file in pieces as large as the writes that
 * created it, and every later write and sync scans a whole piece. With 1 MiB pieces, each batch
 * would take 11 µs longer.
 */
const SEGMENT_PIECE_BYTES = 2 ** 16;
/**
 * Bytes to write between syncs. Smaller steps are slower overall, and larger ones delay batches.
 */
const STEP_BYTES = 2 ** 20;
const ZEROS = new Uint8Array(STEP_BYTES);

export interface Segment extends SegmentName, Pick<Stats, 'ino' | 'dev'> {
  readonly fd: number;
  readonly bytes: number;
}

export interface SegmentOwner {
  readonly directory: string;
  readonly ownership: OwnerCheck;
}

function openSegment(directory: string, name: SegmentName): Segment {
  const fd = openSync(join(directory, segmentFile(name)), 'r+');
  const { size, ino, dev } = fstatSync(fd);
  return { ...name, fd, bytes: size, ino, dev };
}

/** Creates a segment. It only gets its final name once it's complete and durable. */
export async function createSegment(
  owner: SegmentOwner,
  number: number,
  bytes: number,
): Promise<Segment> {
  const name = { term: owner.ownership.term, number };
  return publish(owner.directory, await writeDraft(owner, name, bytes), name);
}

/**
 * Creates a closed, empty segment for the next owner to use even if the disk is full. That owner
 * can't reuse our other files, because this process may only be paused and could write to them
 * later.
 */
export async function reserveSegment(owner: SegmentOwner, bytes: number): Promise<void> {
  if (hasReservedSegment(owner.directory)) return;
  const draft = await writeDraft(owner, { term: owner.ownership.term, number: 0 }, bytes);
  await rename(draft, join(owner.directory, SPARE_JOURNAL));
}

export function hasReservedSegment(directory: string): boolean {
  return existsSync(join(directory, SPARE_JOURNAL));
}

/**
 * Takes the segment reserved by a previous owner, if any. Discards it if modified or unreadable.
 */
export async function takeReservedSegment(
  { directory, ownership }: SegmentOwner,
  name: SegmentName,
): Promise<Segment | undefined> {
  const path = join(directory, SPARE_JOURNAL);
  if (!existsSync(path)) return undefined;
  const file = await readFile(path).catch(() => EMPTY);
  ownership.ensureOwned();
  try {
    if (file.length > SECTOR_BYTES && isBlank(file)) return await publish(directory, path, name);
  } catch (error) {
    // Ignore a missing file, which means that a paused previous owner woke up and took it first.
    if ((error as NodeJS.ErrnoException).code !== 'ENOENT') throw error;
  }
  await rm(path, { force: true });
  return undefined;
}

async function writeDraft(
  { directory, ownership }: SegmentOwner,
  name: SegmentName,
  bytes: number,
): Promise<string> {
  await ensureFree(directory, bytes);
  const draft = join(directory, `draft-${segmentFile(name)}`);
  const file = await open(draft, constants.O_WRONLY | constants.O_CREAT, 0o600);
  try {
    // The directory is only pinned on Linux, so elsewhere this path may now be another store's.
    ownership.ensureOwned();
    setPermissions(file.fd, directory);
    await writeZeros(file, 0, bytes, { synced: true, pieceBytes: SEGMENT_PIECE_BYTES });
  } catch (error) {
    await file.close();
    await rm(draft, { force: true });
    throw error;
  }
  await file.close();
  return draft;
}

/** Turns an obsolete, closed segment into the reserved one, without using more disk space. */
export async function reserveOldSegment(directory: string, old: SegmentName): Promise<void> {
  await rename(await clear(directory, old), join(directory, SPARE_JOURNAL));
}

/** Turns an obsolete segment into a new one, without using more disk space. It's safe to retry. */
export async function recycleSegment(
  directory: string,
  old: SegmentName,
  name: SegmentName,
): Promise<Segment> {
  return publish(directory, await clear(directory, old), name);
}

async function clear(directory: string, name: SegmentName): Promise<string> {
  const path = join(directory, segmentFile(name));
  const file = await open(path, 'r+');
  try {
    const { size } = await file.stat();
    await writeZeros(file, 0, size, { synced: true, pieceBytes: SEGMENT_PIECE_BYTES });
  } finally {
    await file.close();
  }
  return path;
}

async function publish(directory: string, path: string, name: SegmentName): Promise<Segment> {
  await rename(path, join(directory, segmentFile(name)));
  await syncDirectory(directory);
  return openSegment(directory, name);
}

export interface ZerosOptions {
  /** Sync after each step, so that a batch's sync never has to wait for the whole file. */
  readonly synced?: boolean;
  /** The size of each write. Large writes use only a quarter as much CPU time as small ones. */
  readonly pieceBytes?: number;
  readonly signal?: AbortSignal;
}

export async function writeZeros(
  file: FileHandle,
  from: number,
  to: number,
  { synced = false, pieceBytes = STEP_BYTES, signal }: ZerosOptions,
): Promise<void> {
  for (let at = from; at < to;) {
    signal?.throwIfAborted();
    const end = Math.min(at - (at % STEP_BYTES) + STEP_BYTES, to);
    // Start a step's writes together, since each may queue behind the app's thread pool tasks.
    const writes: Promise<void>[] = [];
    for (; at < end; at += pieceBytes)
      writes.push(writePiece(file, at, Math.min(at + pieceBytes, end)));
    await Promise.all(writes);
    at = end;
    if (synced) await file.datasync();
  }
}

async function writePiece(file: FileHandle, from: number, to: number): Promise<void> {
  for (let at = from; at < to;) at += (await file.write(ZEROS, 0, to - at, at)).bytesWritten;
}

/** Throws `ENOSPC` up front if `bytes` won't fit, so we don't fill the disk for other programs. */
export async function ensureFree(directory: string, bytes: number): Promise<void> {
  const { bavail, bfree, bsize } = await statfs(directory);
  // For root, count the file system's reserved blocks as free. Otherwise, root couldn't create a
  // new segment, and the current one would grow into those blocks without limit.
  if (bytes <= (process.geteuid?.() === 0 ? bfree : bavail) * bsize) return;
  throw Object.assign(new Error('ENOSPC: no space left on device'), { code: 'ENOSPC' });
}
