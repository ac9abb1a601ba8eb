/** Helpers for testing a directory's files through the process that owns them. */
import { join } from 'node:path';
import { onTestFinished } from 'vitest';
import { LocksWriter, type WriterOptions } from '#support/locks-writer.ts';
import {
  checkpointFile,
  checkpointsIn,
  segmentFile,
  segmentsIn,
} from '../../src/storage/file/files.ts';
import { ownerOf } from '../../src/storage/file/owner.ts';

/** Becomes the directory's owner, until it's closed or the test ends. */
export async function open(path: string, options: WriterOptions = {}): Promise<LocksWriter> {
  const writer = await LocksWriter.open(path, options);
  onTestFinished(() => writer.close());
  return writer;
}

/** Replaces the current owner as if it were paused. That owner keeps its files open. */
export function takeOver(path: string, options: WriterOptions = {}): Promise<LocksWriter> {
  return open(path, { ...options, unresponsiveSocket: ownerOf(path)!.socket });
}

/** Writes the records `k0`, `k1`, and so on, one batch at a time. */
export async function fill(writer: LocksWriter, count: number, valueBytes = 1): Promise<void> {
  for (let i = 0; i < count; i++) await writer.write(`k${i}`, 'x'.repeat(valueBytes));
}

/** Reopens the store, and counts the records with keys like `k0`. */
export async function countRecords(path: string): Promise<number> {
  await using writer = await open(path);
  return (await writer.versions('k')).size;
}

/** Reopens the store and returns a new token. Record versions and tokens share one counter. */
export async function nextToken(path: string, options: WriterOptions = {}): Promise<number> {
  await using writer = await open(path, options);
  return await writer.write('token');
}

export async function backUp(path: string): Promise<Uint8Array[]> {
  await using writer = await open(path);
  return [await writer.backup()];
}

export function newestSegment(path: string): string {
  return join(path, segmentFile(segmentsIn(path).at(-1)!));
}

export function newestCheckpoint(path: string): string {
  return join(path, checkpointFile(checkpointsIn(path).at(-1)!));
}
