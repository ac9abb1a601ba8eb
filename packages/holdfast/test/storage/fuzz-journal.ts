/**
 * Corrupts journals and independently works out which batches a reader may return: either all of
 * them, or everything before a batch that a crash could have torn. This catches readers that drop
 * too much, and readers that reject a journal left by a crash.
 */
import { createHash } from 'node:crypto';
import { cp, mkdir, readFile, writeFile } from 'node:fs/promises';
import { join, resolve } from 'node:path';
import { pathToFileURL } from 'node:url';
import { type Bytes, equalBytes } from '../../src/base/bytes.ts';
import type { Random } from '../../src/base/random.ts';
import {
  BATCH_HEAD,
  roundToSectors,
  SECTOR_BYTES,
  START,
  writeBatchHead,
} from '../../src/storage/file/journal/format.ts';
import type * as recovery from '../../src/storage/file/journal/recovery.ts';
import { mutate } from './mutate.ts';

export const TERM = 1;
const SEGMENT_BYTES = 16_384;

const SALT = 4_711;

interface Batch {
  /** The index of the batch's file. `begin` and `end` are its position in that file. */
  readonly file: number;
  readonly begin: number;
  readonly end: number;
  readonly changes: Bytes;
}

/** A valid journal, with one file for each segment, and the positions of its batches. */
export interface Sound {
  readonly files: readonly Bytes[];
  readonly batches: readonly Batch[];
}

export function soundJournal(random: Random): Sound {
  const files: Bytes[] = [];
  const batches: Batch[] = [];
  let previous = START;
  const segments = random.integer(1, 4);
  for (let segment = 1; segment <= segments; segment++) {
    const file: Bytes = new Uint8Array(SEGMENT_BYTES);
    let at = 0;
    const add = (changes: Bytes, isLast: boolean): void => {
      const length = BATCH_HEAD + changes.length;
      const buffer = new Uint8Array(length);
      buffer.set(changes, BATCH_HEAD);
      const options = { term: TERM, previous, segmentBytes: SEGMENT_BYTES, salt: SALT, isLast };
      previous = writeBatchHead(buffer, length, options);
      file.set(buffer, at);
      const end = at + roundToSectors(length);
      batches.push({ file: files.length, begin: at, end, changes });
      at = end;
    };
    // This batch is durable before the next one is written, so a crash never tears it.
    add(new Uint8Array(0), false);
    for (let i = random.integer(1, 6); i > 0; i--) {
      const length = random.integer(1, 2_500);
      add(random.chance(0.2) ? new Uint8Array(length) : random.bytes(length), false);
    }
    if (segment < segments) add(new Uint8Array(0), true);
    files.push(file);
  }
  return { files, batches };
}

export function meaningOf(parts: Iterable<Bytes>): string {
  const hash = createHash('sha256');
  for (const part of parts) hash.update(`${part.length} `).update(part);
  return hash.digest('hex');
}

// ─── permitted results ─────────────────────────────────────────────────────────────────────────────────

/**
 * Returns every result that a reader may return for the altered journal if it doesn't reject it.
 */
export function allowedMeanings({ files, batches }: Sound, altered: readonly Bytes[]): string[] {
  const isIntact = ({ file, begin, end }: Batch): boolean =>
    equalBytes(altered[file]!.subarray(begin, end), files[file]!.subarray(begin, end));
  const isTorn = ({ file, begin, end }: Batch): boolean =>
    countBlank(altered[file]!, begin, end) > countBlank(files[file]!, begin, end);
  const lastIntact = batches.findLastIndex(isIntact);
  const meanings = [meaningOf(batches.map(({ changes }) => changes))];
  for (let count = lastIntact + 1; count < batches.length; count++) {
    if (isTorn(batches[count]!)) {
      meanings.push(meaningOf(batches.slice(0, count).map(({ changes }) => changes)));
    }
  }
  return meanings;
}

function countBlank(file: Bytes, begin: number, end: number): number {
  let count = 0;
  for (let at = begin; at < Math.min(end, file.length); at += SECTOR_BYTES) {
    if (file.subarray(at, at + SECTOR_BYTES).every((byte) => byte === 0)) count++;
  }
  return count;
}

// ─── alterations ───────────────────────────────────────────────────────────────────────────────

/** Simulates a crash during the last write: some of its sectors have not reached the disk. */
export function tear({ files, batches }: Sound, random: Random): Bytes[] {
  const altered = files.map((file) => file.slice());
  const { file, begin, end } = batches.at(-1)!;
  const sectors = (end - begin) / SECTOR_BYTES;
  const before = countBlank(altered[file]!, begin, end);
  while (countBlank(altered[file]!, begin, end) === before) {
    for (let i = 0; i < sectors; i++) {
      const at = begin + i * SECTOR_BYTES;
      if (random.chance(0.5)) altered[file]!.fill(0, at, at + SECTOR_BYTES);
    }
  }
  return altered;
}

/** Damages one of the files, as a faulty disk or a manual edit would. */
export function damage({ files, batches }: Sound, random: Random): Bytes[] {
  const altered: Bytes[] = files.map((file) => file.slice());
  const { file, begin, end } = random.pick(batches);
  const out = altered[file]!;
  const kind = random.integer(0, 8);
  if (kind === 0) altered[file] = mutate(out, random);
  else if (kind === 1) altered[file] = out.slice(0, random.integer(0, out.length));
  else if (kind === 2) out.fill(0, begin, end);
  else if (kind === 3) out.fill(0, begin, Math.min(out.length, begin + 4_096));
  else if (kind === 4) out.copyWithin(random.pick(batches).begin, begin, end);
  else if (kind === 5) out[begin + random.integer(0, BATCH_HEAD)]! ^= 1 << random.integer(0, 8);
  else out[random.integer(begin, end)]! ^= 1 << random.integer(0, 8);
  return altered;
}

// ─── readers with one fault each ───────────────────────────────────────────────────────────────

export type Recovery = typeof recovery;

/**
 * Bugs that the fuzzer must find. Each entry has a file, a piece of its source, and the
 * replacement.
 */
export const FAULTY_READERS: Readonly<Record<string, readonly [string, string, string]>> = {
  'skips the checksum of a batch': [
    'format.ts',
    '|| crc32(file.subarray(at + 4, end)) !== sum',
    '|| sum < 0',
  ],
  'skips the checksum of a head': [
    'format.ts',
    '!== headSum(file, at)) return false;',
    '< 0) return false;',
  ],
  'mistakes a corrupt batch for a torn one': [
    'format.ts',
    '> getUint32(file, at + BLANKS_AT);',
    '>= getUint32(file, at + BLANKS_AT);',
  ],
  "doesn't look for a later batch": [
    'format.ts',
    '=== salt && decodeBatch(file, next)',
    '=== salt && next < 0',
  ],
  'rejects a batch that a crash tore': [
    'format.ts',
    '  if (!hasHead) return true;',
    '  if (!hasHead) return false;',
  ],
  'mistakes the end of a file for the end of the journal': [
    'recovery.ts',
    'if (file.length < batch.segmentBytes) throw',
    'if (file.length < 0) throw',
  ],
  "doesn't look at later segments": [
    'recovery.ts',
    'if (!end && this.#has(next)',
    'if (end && this.#has(next)',
  ],
};

/**
 * Plants a bug in a copy of the reader. Throws if the source to replace no longer exists, because
 * an unchanged reader would test nothing.
 */
export async function plantInReader(scratch: string, name: string): Promise<Recovery> {
  const [file, from, to] = FAULTY_READERS[name]!;
  const home = join(scratch, `reader-${name.replaceAll(' ', '-')}`);
  await mkdir(home, { recursive: true });
  await writeFile(join(home, 'package.json'), '{"type":"module"}');
  for (const one of ['base', 'model', 'storage/file']) {
    await cp(resolve('packages/holdfast/src', one), join(home, one), { recursive: true });
  }
  const path = join(home, 'storage/file/journal', file);
  const source = await readFile(path, 'utf8');
  const at = source.indexOf(from);
  if (at < 0) throw new Error(`the fault is outdated; the source does not contain: ${from}`);
  await writeFile(path, source.slice(0, at) + to + source.slice(at + from.length));
  return (await import(
    pathToFileURL(join(home, 'storage/file/journal/recovery.ts')).href
  )) as Recovery;
}
