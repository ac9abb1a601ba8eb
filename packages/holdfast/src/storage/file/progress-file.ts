/**
 * The progress file records how far the store has come, separately from its data. Data that is behind this record
 * comes from an older copy, which would grant tokens a second time.
 *
 * Each of the last five owners has its own line, and readers take the highest value of each field. So a
 * former owner that resumes cannot undo the records of its next four successors.
 *
 * One more line identifies the file itself by its inode, so that a copied directory is noticed. It is
 * written last, after the data of a new, copied or restored store is durable. If it is missing or wrong,
 * the data may be stale, and the next start begins a new epoch. Checkpoints store the same id, so that a
 * checkpoint from another directory is detected.
 */
import { fdatasyncSync, linkSync, readFileSync, rmSync, statSync, writeSync } from 'node:fs';
import { join } from 'node:path';
import { utf8 } from '../../base/bytes.ts';
import { crc32c } from '../../base/checksum.ts';
import {
  setPermissions,
  syncDirectorySync,
  unlessMissing,
  withFile,
} from '../../base/node/directories.ts';
import { fileIdentity } from '../../base/node/file-system.ts';
import { HoldfastError } from '../../model/errors.ts';
import { EPOCH_NUMBER_MAX } from '../../model/new-epoch.ts';
import { damagedFile } from './errors.ts';

/** This name is part of the stored format, as is the same word before the epoch number of each line. */
export const PROGRESS_FILE = 'epoch';
/** All lines fit into one sector, which a disk writes atomically. */
const LINES = 5;
const LINE_LENGTH = 96;
const INODE_LINE = /^file ([0-9]+) *$/;
const INODE_LINE_LENGTH = 32;

export interface ProgressRecord {
  /** The highest epoch number this directory has seen. */
  readonly epochNumber: number;
  /** The term of the newest owner that may have answered a request. */
  readonly term: number;
  /** Number of an acknowledged batch; up to about a second behind. */
  readonly sequence: number;
  /**
   * The highest revision; it lags like `sequence`. It may be ahead of the clock, from which a restored
   * store derives its first revision.
   */
  readonly revision: number;
}

export const NO_RECORD: ProgressRecord = { epochNumber: 0, term: 0, sequence: 0, revision: 0 };

const LINE = /^(epoch (\d{1,5}) owner (\d{1,15}) batch (\d{1,15}) revision (\d{1,15})) (\d+) *$/;

export function readProgressFile(directory: string): ProgressRecord | undefined {
  const lines = readLines(directory)?.filter((line) => !INODE_LINE.test(line));
  if (lines?.length === 0) throw damagedFile(PROGRESS_FILE);
  return lines?.map(parseLine).reduce(highest);
}

function readLines(directory: string): string[] | undefined {
  const text = unlessMissing(() => readFileSync(join(directory, PROGRESS_FILE), 'utf8'));
  return text?.split('\n').filter((line) => line.trim() !== '');
}

/** Whether the inode line matches this directory. False for a copy, or if the line was never written. */
export function isOriginal(directory: string): boolean {
  const line = readLines(directory)?.find((one) => INODE_LINE.test(one));
  return line?.trimEnd() === inodeLine(directory).trimEnd();
}

/** Writes the inode line. Call this when the data of a new store or a new epoch is durable. */
export function recordInode(directory: string): void {
  if (isOriginal(directory)) return;
  withFile(join(directory, PROGRESS_FILE), 'r+', (fd) => {
    writeAt(fd, inodeLine(directory), LINES * LINE_LENGTH);
    fdatasyncSync(fd);
  });
}

function inodeLine(directory: string): string {
  return `${`file ${readDirectoryId(directory)}`.padEnd(INODE_LINE_LENGTH - 1)}\n`;
}

/**
 * Derives an id from the progress file; 0 if it is missing. A copy gets another id, because its file has
 * another inode, or at least another creation time, which no program can set.
 */
export function readDirectoryId(directory: string): number {
  const stats = statSync(join(directory, PROGRESS_FILE), { bigint: true, throwIfNoEntry: false });
  return stats ? crc32c(utf8(fileIdentity(stats))) : 0;
}

/**
 * Opens the progress file for writing, so that the directory id is stable afterwards. An overlay file system
 * copies a file when it is first opened for writing, which changes the id.
 */
export function settleDirectoryId(directory: string): void {
  unlessMissing(() => withFile(join(directory, PROGRESS_FILE), 'r+', () => {}));
}

/** When the file was last written; 0 if there is none. */
export function progressFileWrittenAtMs(directory: string): number {
  return statSync(join(directory, PROGRESS_FILE), { throwIfNoEntry: false })?.mtimeMs ?? 0;
}

function parseLine(line: string): ProgressRecord {
  const [, text = '', epochNumber, term, sequence, revision, sum] = LINE.exec(line) ?? [];
  if (text === '' || Number(epochNumber) > EPOCH_NUMBER_MAX || crc32c(utf8(text)) !== Number(sum)) {
    throw damagedFile(PROGRESS_FILE);
  }
  return {
    epochNumber: Number(epochNumber),
    term: Number(term),
    sequence: Number(sequence),
    revision: Number(revision),
  };
}

function highest(a: ProgressRecord, b: Partial<ProgressRecord>): ProgressRecord {
  return {
    epochNumber: Math.max(a.epochNumber, b.epochNumber ?? 0),
    term: Math.max(a.term, b.term ?? 0),
    sequence: Math.max(a.sequence, b.sequence ?? 0),
    revision: Math.max(a.revision, b.revision ?? 0),
  };
}

function formatLine({ epochNumber, term, sequence, revision }: ProgressRecord): string {
  const text = `epoch ${epochNumber} owner ${term} batch ${sequence} revision ${revision}`;
  return `${`${text} ${crc32c(utf8(text))}`.padEnd(LINE_LENGTH - 1)}\n`;
}

/**
 * Raises the recorded numbers to at least `reached`; never lowers them. `term` is the term of this process,
 * and selects the line to write. The file is overwritten in place, because a full disk has no room for
 * another one. Without `sync` a power cut may undo the record.
 */
export function raiseProgressFile(
  directory: string,
  term: number,
  reached: Partial<ProgressRecord>,
  { sync = true }: { readonly sync?: boolean } = {},
): void {
  const known = readProgressFile(directory);
  const line = formatLine(highest(known ?? NO_RECORD, reached));
  const at = (term % LINES) * LINE_LENGTH;
  if (!known) {
    // Another owner may have created the file meanwhile.
    if (!create(directory, term, line, at)) raiseProgressFile(directory, term, reached, { sync });
  } else if (line !== formatLine(known)) {
    withFile(join(directory, PROGRESS_FILE), 'r+', (fd) => {
      writeAt(fd, line, at);
      if (sync) fdatasyncSync(fd);
    });
  }
}

/** 0 if the file is missing or damaged. `readProgressFile` reports damage. */
export function recordedTerm(directory: string): number {
  try {
    return readProgressFile(directory)?.term ?? 0;
  } catch (error) {
    if (HoldfastError.is(error, 'corrupt')) return 0;
    throw error;
  }
}

export function removeProgressFile(directory: string): void {
  rmSync(join(directory, PROGRESS_FILE), { force: true });
}

/**
 * Creates the file with space for the inode line, which is written later. Returns false if it exists. Each
 * owner has its own draft, so a stopped owner that resumes does not overwrite the file of its successor.
 */
function create(directory: string, term: number, line: string, at: number): boolean {
  const blank = `${' '.repeat(LINE_LENGTH - 1)}\n`.repeat(LINES);
  const lines = blank.slice(0, at) + line + blank.slice(at + LINE_LENGTH);
  const text = lines + ' '.repeat(INODE_LINE_LENGTH);
  const draft = join(directory, `draft-${PROGRESS_FILE}-${term}`);
  withFile(draft, 'w', (fd) => {
    setPermissions(fd, directory);
    writeAt(fd, text, 0);
    fdatasyncSync(fd);
  });
  try {
    linkSync(draft, join(directory, PROGRESS_FILE));
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'EEXIST') return false;
    throw error;
  } finally {
    rmSync(draft, { force: true });
  }
  syncDirectorySync(directory);
  return true;
}

/** Writes bytes, because Deno ignores the position if it is given a string. */
function writeAt(fd: number, text: string, position: number): void {
  const bytes = Buffer.from(text);
  writeSync(fd, bytes, 0, bytes.length, position);
}
