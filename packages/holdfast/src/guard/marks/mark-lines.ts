/**
 * The format of the high-water mark file. Each line holds one transaction's changes, plus their
 * length and checksum. That lets us distinguish a line that a crash cut short from one that was
 * corrupted later.
 */
import { utf8 } from '../../base/bytes.ts';
import { crc32c } from '../../base/checksum.ts';
import { HoldfastError } from '../../model/errors.ts';

/** A key and its new value. If the value is omitted, the key is removed. */
export type Change = readonly [key: string, value?: unknown];

const FORMAT = 1;
export const FIRST_LINE: string = `holdfast marks, format ${FORMAT}\n`;
const NEWLINE = 10;
/** A block that was never written reads as zero bytes, which a valid line never contains. */
const UNWRITTEN = Buffer.alloc(8);

export function encodeLine(changes: readonly Change[]): Buffer {
  const text = JSON.stringify(changes);
  return Buffer.from(`${Buffer.byteLength(text)} ${checksum(text)} ${text}\n`);
}

/**
 * Returns the changes in the line at `from`, and the next line's offset. `bytes` must either extend
 * to the end of the file or contain only complete lines. Returns `undefined` if a crash cut the
 * last line short, and throws `corrupt` for any other damage.
 */
export function decodeLine(
  bytes: Buffer,
  from: number,
): { readonly changes: readonly Change[]; readonly next: number } | undefined {
  const newline = bytes.indexOf(NEWLINE, from);
  const end = newline < 0 ? bytes.length : newline;
  const line = bytes.subarray(from, end);
  const [, length, sum, text = ''] = /^(\d+) ([0-9a-f]{8}) (.*)$/s.exec(line.toString()) ?? [];
  const missing = Number(length ?? Number.POSITIVE_INFINITY) - Buffer.byteLength(text);
  if (newline >= 0 && missing === 0 && checksum(text) === sum) {
    return { changes: JSON.parse(text) as Change[], next: newline + 1 };
  }
  const isLast = end + 1 >= bytes.length;
  // Unwritten blocks read as zeros. Check both ends too, where one may cover just a few bytes.
  const isUnwritten = line.includes(UNWRITTEN) || line[0] === 0 || line.at(-1) === 0;
  if (isLast && ((newline < 0 && missing >= 0) || isUnwritten)) return undefined;
  throw corrupt('a line is damaged');
}

/** Throws `unsupported` for a different format version, and `corrupt` if the header is damaged. */
export function checkFirstLine(line: string): void {
  if (line === FIRST_LINE) return;
  const [, format] = /^holdfast marks, format (\d+)\n$/.exec(line) ?? [];
  if (format === undefined) throw corrupt('the first line is damaged');
  throw new HoldfastError(
    'unsupported',
    `The high-water marks are stored in format ${format}, but this version only reads format ${FORMAT}. Upgrade Holdfast.`,
  );
}

export function corrupt(what: string): HoldfastError {
  const advice =
    'Stop every process that holds a lock on these resources, and then restore the marks from a backup.';
  return new HoldfastError(
    'corrupt',
    `The guard's high-water marks are corrupt (${what}). ${advice}`,
  );
}

function checksum(text: string): string {
  return crc32c(utf8(text)).toString(16).padStart(8, '0');
}
