/** Reads and writes files without a guard, for the controls of the examples. */
import { readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import type { Files } from '../../src/guard/file/index.ts';

export function plainFiles(folder: string): Pick<Files, 'read' | 'write'> {
  return {
    read: (name) => readFile(join(folder, name)),
    write: (name, data) => writeFile(join(folder, name), data),
  };
}
