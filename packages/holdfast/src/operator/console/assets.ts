/**
 * Reads the static files of the console and the simulator, which hold no data. In the package, `scripts/bundle.mjs`
 * replaces this module with the text of the files, so that the bundlers of applications keep them.
 */
import { readFile } from 'node:fs/promises';
import { createRequire } from 'node:module';
import { HoldfastError } from '../../model/errors.ts';

export async function readAsset(file: string): Promise<string> {
  try {
    const path = createRequire(import.meta.url).resolve(`@holdfast/console/dist/${file}`);
    return await readFile(path, 'utf8');
  } catch (cause) {
    throw new HoldfastError('not-found', 'the console is not built: run `npm run build`', {
      cause,
    });
  }
}
