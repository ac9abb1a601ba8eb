/**
 * The progress file records the store's latest position separately from its data. If the data is
 * behind that position, it must come from an older copy, and using it would reissue tokens.
 *
 * Each of the last five owners has its own line, and readers take the maximum of each field. That
 * way, a paused owner that resumes can't overwrite what its next four successors recorded.
 *
 * A final line identifies the file by its inode, so we can detect a copied directory. This line is
 * written last, once a new, copied, or restored store's data is durable. If it's missing or wrong,
 * the data may be stale, so the next startup begins a new epoch. Checkpoints store the same ID,
 * which lets us detect a checkpoint from another directory.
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
import { damagedFile } from './errors.ts';

/** This name is part of the on-disk format. */
export const PROGRESS_FILE = 'epoch';
/** All lines fit into one sector, which a disk writes atomically. */
const LINES = 5;
const LINE_LENGTH = 96;
const INODE_LINE = /^file ([0-9]+) *$/;
const INODE_LINE_LENGTH = 32;

export interface ProgressRecord {
  /** The term of the newest owner that may have served a request. */
  readonly term: number;
  /** The sequence number of an acknowledged batch. It lags by up to about a second. */
  readonly sequence: number;
  /**
   * The highest token, which lags like `sequence`. A restore normally derives its first token from
   * the clock, so it needs this in case tokens were ahead of the clock.
   */
  readonly lastToken: number;
}

export const NO_RECORD: ProgressRecord = { term: 0, sequence: 0, lastToken: 0 };

const LINE = /^(owner (\d{1,15}) batch (\d{1,15}) token (\d{1,15})) (\d+) *$/;

export function readProgressFile(directory: string): ProgressRecord | undefined {
  const lines = readLines(directory)?.filter((line) => !INODE_LINE.test(line));
  if (lines?.length === 0) throw damagedFile(PROGRESS_FILE);
  return lines?.map(parseLine).reduce(highest);
}

function readLines(directory: string): string[] | undefined {
  const text = unlessMissing(() => readFileSync(join(directory, PROGRESS_FILE), 'utf8'));
  return text?.split('\n').filter((line) => line.trim() !== '');
}

/** Returns whether the inode line matches. It's false in a copy, or if the line is missing. */
export function isOriginal(directory: string): boolean {
  const line = readLines(directory)?.find((one) => INODE_LINE.test(one));
  return line?.trimEnd() === inodeLine(directory).trimEnd();
}

/** Writes the inode line. Call this once the data for a new store or epoch is durable. */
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
 * Derives a directory ID from the progress file, or returns 0 if the file is missing. A copy gets a
 * different ID because its file has a different inode, or at least a different creation time, which
 * programs can't set.
 */
export function readDirectoryId(directory: string): number {
  const stats = statSync(join(directory, PROGRESS_FILE), { bigint: true, throwIfNoEntry: false });
  return stats ? crc32c(utf8(fileIdentity(stats))) : 0;
}

/**
 * Stabilizes the directory ID by opening the progress file for writing. An overlay file system
 * copies a file the first time it's opened for writing, which would otherwise change the ID later.
 */
export function settleDirectoryId(directory: string): void {
  unlessMissing(() => withFile(join(directory, PROGRESS_FILE), 'r+', () => {}));
}

function parseLine(line: string): ProgressRecord {
  const [, text = '', term, sequence, lastToken, sum] = LINE.exec(line) ?? [];
  if (text === '' || crc32c(utf8(text)) !== Number(sum)) {
    throw damagedFile(PROGRESS_FILE);
  }
  return {
    term: Number(term),
    sequence: Number(sequence),
    lastToken: Number(lastToken),
  };
}

function highest(a: ProgressRecord, b: Partial<ProgressRecord>): ProgressRecord {
  return {
    term: Math.max(a.term, b.term ?? 0),
    sequence: Math.max(a.sequence, b.sequence ?? 0),
    lastToken: Math.max(a.lastToken, b.lastToken ?? 0),
  };
}

function formatLine({ term, sequence, lastToken }: ProgressRecord): string {
  const text = `owner ${term} batch ${sequence} token ${lastToken}`;
  return `${`${text} ${crc32c(utf8(text))}`.padEnd(LINE_LENGTH - 1)}\n`;
}

/**
 * Advances the recorded values to at least `reached`, and never lowers them. `term` is this
 * process's term, which determines the line to write. The file is overwritten in place so that this
 * works on a full disk. If `sync` is false, a power failure may undo the update.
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
    // Another owner may have just created the file.
    if (!create(directory, term, line, at)) raiseProgressFile(directory, term, reached, { sync });
  } else if (line !== formatLine(known)) {
    withFile(join(directory, PROGRESS_FILE), 'r+', (fd) => {
      writeAt(fd, line, at);
      if (sync) fdatasyncSync(fd);
    });
  }
}

/** Returns 0 if the file is missing or corrupt, leaving `readProgressFile` to report corruption. */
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
 * Creates the file, leaving room to write the inode line later. Returns false if it already exists.
 * Each owner uses its own draft, so a paused owner that resumes can't overwrite its successor's
 * file.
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

/** Converts to bytes first, because Deno ignores the position when it's given a string. */
function writeAt(fd: number, text: string, position: number): void {
  const bytes = Buffer.from(text);
  writeSync(fd, bytes, 0, bytes.length, position);
}
