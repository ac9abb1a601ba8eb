/**
 * Reads the static files for the console and the simulator, which contain no user data. In the
 * published package, `scripts/bundle.mjs` replaces this module with the files' contents, so that
 * they survive an application's bundler.
 */
import { readFile } from 'node:fs/promises';
import { createRequire } from 'node:module';
import { HoldfastError } from '../../model/errors.ts';

export async function readAsset(file: string): Promise<string> {
  try {
    const path = createRequire(import.meta.url).resolve(`@holdfast/console/dist/${file}`);
    return await readFile(path, 'utf8');
  } catch (cause) {
    throw new HoldfastError('not-found', "The console hasn't been built. Run `npm run build`.", {
      cause,
    });
  }
}
