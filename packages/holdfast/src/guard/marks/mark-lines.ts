/**
 * The format of the file of marks. Each line contains the changes of a transaction, their length and a
 * checksum. So a line that a crash has cut off can be told from a line that was damaged later.
 */
import { utf8 } from '../../base/bytes.ts';
import { crc32c } from '../../base/checksum.ts';
import { HoldfastError } from '../../model/errors.ts';

/** A key and its new value; without a value the key is removed. */
export type Change = readonly [key: string, value?: unknown];

const FORMAT = 1;
export const FIRST_LINE: string = `holdfast marks, format ${FORMAT}\n`;
const NEWLINE = 10;
/** A block that was never written reads as zeros. The text of a line contains none. */
const UNWRITTEN = Buffer.alloc(8);

export function encodeLine(changes: readonly Change[]): Buffer {
  const text = JSON.stringify(changes);
  return Buffer.from(`${Buffer.byteLength(text)} ${checksum(text)} ${text}\n`);
}

/**
 * Returns the changes of the line at `from`, and the offset of the next line. `bytes` must reach to the end of the file
 * or contain complete lines. Returns undefined for a last line that a crash has cut off. Errors: `corrupt`.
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
  // An unwritten block may cover only the first or the last few bytes of the line.
  const isUnwritten = line.includes(UNWRITTEN) || line[0] === 0 || line.at(-1) === 0;
  if (isLast && ((newline < 0 && missing >= 0) || isUnwritten)) return undefined;
  throw corrupt('a line is damaged');
}

/** Errors: `unsupported`, `corrupt`. */
export function checkFirstLine(line: string): void {
  if (line === FIRST_LINE) return;
  const [, format] = /^holdfast marks, format (\d+)\n$/.exec(line) ?? [];
  if (format === undefined) throw corrupt('the first line is damaged');
  throw new HoldfastError(
    'unsupported',
    `the marks are stored in format ${format}, and this version reads format ${FORMAT}: upgrade holdfast`,
  );
}

export function corrupt(what: string): HoldfastError {
  const advice = 'end every process that holds a lock of them, then restore them from a backup';
  return new HoldfastError('corrupt', `the marks are damaged (${what}): ${advice}`);
}

function checksum(text: string): string {
  return crc32c(utf8(text)).toString(16).padStart(8, '0');
}
