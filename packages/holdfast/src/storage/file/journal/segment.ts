/**
 * Segments of the journal. Each is a file of zeros that batches are written into. Its disk blocks are allocated
 * in advance, so a sync writes data and no metadata, and a write cannot fail on a full disk.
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
 * The size of the writes that zero a segment. Linux caches a file in pieces as large as the writes that created
 * it, and each later write and sync scans its whole piece. Pieces of 1 MiB would add 11 µs to each batch.
 */
const SEGMENT_PIECE_BYTES = 2 ** 16;
/** Bytes written between two syncs. Shorter steps take more time in total, and longer ones delay the sync of a batch. */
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

/** Creates a segment. It gets its name when it is complete and durable. */
export async function createSegment(
  owner: SegmentOwner,
  number: number,
  bytes: number,
): Promise<Segment> {
  const name = { term: owner.ownership.term, number };
  return publish(owner.directory, await writeDraft(owner, name, bytes), name);
}

/**
 * Creates a closed, empty segment for the next owner. On a full disk that owner cannot reuse the other
 * files, because this process may merely be paused, and may write to them later.
 */
export async function reserveSegment(owner: SegmentOwner, bytes: number): Promise<void> {
  if (hasReservedSegment(owner.directory)) return;
  const draft = await writeDraft(owner, { term: owner.ownership.term, number: 0 }, bytes);
  await rename(draft, join(owner.directory, SPARE_JOURNAL));
}

export function hasReservedSegment(directory: string): boolean {
  return existsSync(join(directory, SPARE_JOURNAL));
}

/** Takes the segment that a former owner has reserved, if there is one. Removes one that is altered or unreadable. */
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
    // A former owner that was stopped just before its own rename has taken the file.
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
    // Outside Linux the directory is not pinned, so this path may now lead to another store.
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

/** Turns a superfluous segment that no process has open into the reserved one. Needs no disk space. */
export async function reserveOldSegment(directory: string, old: SegmentName): Promise<void> {
  await rename(await clear(directory, old), join(directory, SPARE_JOURNAL));
}

/** Turns a superfluous segment into a new one, without more disk space. Can be repeated after an error. */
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
  /** Each step is synced, so that the sync of a batch never waits for all of them. */
  readonly synced?: boolean;
  /** The length of each write. Long writes need only a quarter of the CPU time of short ones. */
  readonly pieceBytes?: number;
  readonly signal?: AbortSignal;
}

export async function writeZeros(
  file: FileHandle,
  from: number,
  to: number,
  { synced = false, pieceBytes = STEP_BYTES, signal }: ZerosOptions,
): Promise<void> {
  for (let at = from; at < to; ) {
    signal?.throwIfAborted();
    const end = Math.min(at - (at % STEP_BYTES) + STEP_BYTES, to);
    // Starts all writes of a step together, because each may queue behind the application's work in the thread pool.
    const writes: Promise<void>[] = [];
    for (; at < end; at += pieceBytes)
      writes.push(writePiece(file, at, Math.min(at + pieceBytes, end)));
    await Promise.all(writes);
    at = end;
    if (synced) await file.datasync();
  }
}

async function writePiece(file: FileHandle, from: number, to: number): Promise<void> {
  for (let at = from; at < to; ) at += (await file.write(ZEROS, 0, to - at, at)).bytesWritten;
}

/** Throws `ENOSPC` before anything is written, which leaves the rest of the disk to other programs. */
export async function ensureFree(directory: string, bytes: number): Promise<void> {
  const { bavail, bfree, bsize } = await statfs(directory);
  // For root, the file system's reserved blocks count as free. Otherwise root would get no new segment, and
  // the current one would grow into those blocks without a limit.
  if (bytes <= (process.geteuid?.() === 0 ? bfree : bavail) * bsize) return;
  throw Object.assign(new Error('ENOSPC: no space left on device'), { code: 'ENOSPC' });
}
