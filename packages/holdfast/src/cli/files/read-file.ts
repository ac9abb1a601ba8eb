/** Reads files that are passed as command-line arguments. */
import { readFileSync } from 'node:fs';
import { HoldfastError } from '../../model/errors.ts';

/** Throws `invalid-argument` if the file can't be read. */
export function readFile(path: string): Buffer {
  try {
    return readFileSync(path);
  } catch (cause) {
    const text = `Couldn't read ${path}: ${(cause as Error).message}`;
    throw new HoldfastError('invalid-argument', text, { cause });
  }
}
