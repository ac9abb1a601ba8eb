/** Reads the static files of the console and the laboratory. They hold no data. */
import { readFile } from 'node:fs/promises';
import { HoldfastError } from '../model/errors.ts';

const contents = new Map<string, string>();

export async function readBuiltFile(file: string): Promise<string> {
  try {
    // This file and its build in `dist/parts/` must be equally deep, so that the path works from both.
    const text =
      contents.get(file) ??
      (await readFile(new URL(`../../dist/console/${file}`, import.meta.url), 'utf8'));
    contents.set(file, text);
    return text;
  } catch (cause) {
    throw new HoldfastError('not-found', 'the console is not built: run `npm run build`', {
      cause,
    });
  }
}
