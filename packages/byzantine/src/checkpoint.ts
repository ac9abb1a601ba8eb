/**
 * Reads and writes checkpoints (c2sp.org/tlog-checkpoint) and proof files (c2sp.org/tlog-proof). A
 * checkpoint is a signed note containing a log's name, entry count, and Merkle root. A proof file
 * shows that an entry is in the log, and can be verified offline.
 */

import { invalidArgument } from 'holdfast/backend';
import type { Bytes } from 'holdfast/internal';
import { fromBase64, toBase64 } from './base64.ts';
import { type Note, parseNote } from './note.ts';
import { HASH_BYTES, type TreeHead } from './tree.ts';

const PROOF_VERSION = 'c2sp.org/tlog-proof@v1';
/** Enough for any proof in a tree of 2^63 entries. */
const PROOF_HASHES_MAX = 63;
const NUMBER = /^(0|[1-9]\d{0,15})$/;

export interface Checkpoint extends TreeHead {
  /** The name of the log. */
  readonly origin: string;
  readonly note: Note;
}

export interface ProofFile {
  readonly index: number;
  readonly hashes: readonly Bytes[];
  readonly checkpoint: Checkpoint;
  /** Unsigned data that a verifier can use to compute the log entry. */
  readonly extra?: Bytes | undefined;
}

export function writeCheckpointText(origin: string, { size, root }: TreeHead): string {
  return `${origin}\n${size}\n${toBase64(root)}\n`;
}

/**
 * Parses a checkpoint without verifying its signatures. Throws `invalid-argument` if it's
 * malformed.
 */
export function parseCheckpoint(text: string): Checkpoint {
  const note = parseNote(text);
  const [origin = '', size = '', encoded = '', ...more] = note.text.split('\n');
  const root = fromBase64(encoded);
  const hasEmptyLine = more.length === 0 || more.slice(0, -1).includes('');
  if (origin === '' || root?.length !== HASH_BYTES || hasEmptyLine) {
    throw invalidArgument('This is not a log checkpoint.');
  }
  return { origin, size: parseSize(size), root, note };
}

/** Parses a log's entry count. Throws `invalid-argument` if it's malformed or too large. */
export function parseSize(text: string): number {
  const size = NUMBER.test(text) ? Number(text) : Number.NaN;
  if (Number.isSafeInteger(size)) return size;
  throw invalidArgument(`${JSON.stringify(text)} is not a valid entry count.`);
}

/** Parses a proof's hashes. Throws `invalid-argument` if one is malformed or there are too many. */
export function parseHashes(lines: readonly string[]): Bytes[] {
  const hashes = lines.map((line) => fromBase64(line));
  const areHashes = hashes.every((hash): hash is Bytes => hash?.length === HASH_BYTES);
  if (areHashes && hashes.length <= PROOF_HASHES_MAX) return hashes;
  throw invalidArgument('The proof has too many lines, or a line that is not a hash.');
}

/**
 * Formats a proof file. `checkpoint` is the full text of the checkpoint, including its signatures.
 */
export function writeProofFile(
  { index, hashes, extra }: Omit<ProofFile, 'checkpoint'>,
  checkpoint: string,
): string {
  const head = [PROOF_VERSION, ...(extra ? [`extra ${toBase64(extra)}`] : []), `index ${index}`];
  return [...head, ...hashes.map(toBase64), '', checkpoint].join('\n');
}

/** Parses a proof file without verifying it. Throws `invalid-argument` if it's malformed. */
export function parseProofFile(text: string): ProofFile {
  const end = text.indexOf('\n\n');
  const [version, ...lines] = text.slice(0, end).split('\n');
  if (end < 0 || version !== PROOF_VERSION) throw invalidArgument('This is not a proof file.');
  const hasExtra = lines[0]?.startsWith('extra ');
  const extra = hasExtra ? fromBase64(lines.shift()!.slice('extra '.length)) : undefined;
  if (hasExtra && !extra) throw invalidArgument('The proof file\'s "extra" line is malformed.');
  const index = /^index (\d+)$/.exec(lines.shift() ?? '')?.[1];
  if (index === undefined)
    throw invalidArgument('The proof file doesn\'t have a valid "index" line.');
  const hashes = parseHashes(lines);
  return {
    extra,
    index: parseSize(index),
    hashes,
    checkpoint: parseCheckpoint(text.slice(end + 2)),
  };
}
