/** Suggested fixes for file system errors. */
import { isBusy } from './busy-file.ts';

const ADVICE: Readonly<Record<string, string>> = {
  EACCES: "this user doesn't have access, so check the directory's owner, group, and mode",
  EPERM: "this user doesn't have access, so check the directory's owner, group, and mode",
  EROFS: 'the file system is mounted read-only',
  ENOSPC: 'the disk is full, so free up some space and try again',
  EDQUOT: 'the disk quota is used up, so free up some space and try again',
  EMFILE: 'this process has too many files open, so raise its file descriptor limit',
  ENOTDIR: 'part of the path is a file instead of a directory',
};

/** Returns a suggested fix followed by the original message, for use after a colon. */
export function diskAdvice(error: unknown): string {
  const { code, message } = error as { readonly code?: string; readonly message?: string };
  if (isBusy(error))
    return `close the program that has it open, or check this user's permissions (${message})`;
  return `${ADVICE[code ?? ''] ?? 'check the disk and try again'} (${message})`;
}
