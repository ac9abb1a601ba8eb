/** Reads the files that arguments name. */
import { readFileSync } from 'node:fs';
import { HoldfastError } from '../../model/errors.ts';

/** Errors: `invalid-argument`. */
export function readFile(path: string): Buffer {
  try {
    return readFileSync(path);
  } catch (cause) {
    const text = `cannot read ${path}: ${(cause as Error).message}`;
    throw new HoldfastError('invalid-argument', text, { cause });
  }
}
