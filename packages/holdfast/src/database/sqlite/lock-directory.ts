/** Names the directory where a SQLite database keeps its locks by default. */
import { realpathSync } from 'node:fs';

/** Every path to the same file, including a symlink, leads to the same directory. */
export function lockDirectoryOf(file: string): string {
  return `${realpathSync(file)}-locks`;
}
