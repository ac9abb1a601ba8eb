/** Defines and validates the file changes that a caller can request. */
import { basename } from 'node:path';
import { invalidArgument } from '../../model/errors.ts';

/** The guard's own folder. */
export const PRIVATE = '.holdfast';
/** The prefix for the temporary files that a guard uses to test the directory. */
export const PROBE_PREFIX = '.holdfast-';

/** Names that Windows forbids, or that some Windows programs resolve to a different file. */
const SPECIAL_ON_WINDOWS = [
  // `a:b` is an alternate data stream of the file `a`.
  /[<>:"|?*\p{Cc}]/u,
  /[. ]$/,
  /^(con|conin\$|conout\$|prn|aux|nul|(com|lpt)[\d¹²³]) *(\.|$)/i,
  // `BALANC~1.JSO` is the short name of `balances.json`.
  /^(?=[^.]*~\d)[^.]{2,8}(\.[^.]{1,3})?$/,
];

/** A change to one file. `path` is a file name in the guarded directory, without subdirectories. */
export type FileChange =
  | { readonly type: 'write'; readonly path: string; readonly data: Uint8Array | string }
  | { readonly type: 'append'; readonly path: string; readonly data: Uint8Array | string }
  | { readonly type: 'delete'; readonly path: string };

/**
 * Throws `invalid-argument` for an invalid change. It checks types too, for callers that don't use
 * TypeScript.
 */
export function checkChanges(changes: readonly FileChange[]): void {
  for (const { type, path, data } of changes as readonly Readonly<Record<string, unknown>>[]) {
    if (type !== 'write' && type !== 'append' && type !== 'delete') {
      throw invalidArgument(
        `A change's type must be "write", "append", or "delete", but got ${JSON.stringify(type)}.`,
      );
    }
    checkName(path);
    if (type === 'delete' || typeof data === 'string' || ArrayBuffer.isView(data)) continue;
    throw invalidArgument('`data` must be a string or a Uint8Array.');
  }
  // Some file systems treat two spellings of a name as the same file.
  const names = changes.map(({ path }) => foldCase(path));
  if (new Set(names).size === names.length) return;
  const text = `A file appears more than once in this commit (${names.join(', ')}), possibly with different capitalization or Unicode normalization. Split the changes into separate commits.`;
  throw invalidArgument(text);
}

/** Throws `invalid-argument` unless `name` is a plain file name that isn't reserved. */
export function checkName(name: unknown): asserts name is string {
  if (typeof name !== 'string') throw invalidArgument('`path` must be a file name.');
  if (process.platform === 'win32' && SPECIAL_ON_WINDOWS.some((form) => form.test(name))) {
    const text = `${JSON.stringify(name)} isn't a safe file name on Windows. Avoid the characters <>:"|?*, a trailing dot or space, device names such as NUL, and short names such as REPORT~1.`;
    throw invalidArgument(text);
  }
  // Every ill-formed character is stored as U+FFFD, so different names would refer to the same
  // file.
  const isName = name === basename(name) && name.isWellFormed() && !name.includes('\0');
  const isReserved = (folded: string): boolean =>
    ['', '.', '..', PRIVATE].includes(folded) || folded.startsWith(PROBE_PREFIX);
  if (isName && !isReserved(foldCase(name))) return;
  const text = `${JSON.stringify(name)} isn't a valid name for a file directly in this directory. Each subdirectory needs its own guard.`;
  throw invalidArgument(text);
}

/**
 * Gives one spelling to all names that a case-insensitive disk treats as equal, such as `σ`, `ς`,
 * and `Σ`, or `s` and `ſ`.
 */
export function foldCase(name: string): string {
  return name.toUpperCase().toLowerCase().normalize();
}
