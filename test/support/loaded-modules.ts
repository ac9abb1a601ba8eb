/** Lists the modules that a program loads, for tests that check lazy loading. */

import { execFile } from 'node:child_process';
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { SOURCE_FLAGS } from '../../scripts/source.mjs';
import { temporaryDirectory } from './directory.ts';

const SOURCES = new URL('../../packages/holdfast/src/', import.meta.url).href;

/**
 * Returns the modules that get loaded when two clients take a lock. Holdfast's own paths are
 * relative to `src/`.
 */
export function listLoadedModules(target: string): Promise<string[]> {
  return listModulesOf(`
    const { connect } = await import('${SOURCES}index.ts');
    const clients = [await connect('${target}'), await connect('${target}')];
    for (const locks of clients) await locks.withLock('a', () => {});
    for (const locks of clients) await locks.close();`);
}

/**
 * Runs a program in a new process, and returns the modules that it loaded. Holdfast's own paths are
 * relative to `src/`.
 */
export async function listModulesOf(program: string): Promise<string[]> {
  const coverage = temporaryDirectory();
  // The coverage report lists every module that has run.
  const env = { ...process.env, NODE_V8_COVERAGE: coverage };
  await promisify(execFile)(
    process.execPath,
    [...SOURCE_FLAGS, '--input-type=module', '-e', program],
    { env },
  );
  return readdirSync(coverage)
    .flatMap(
      (name) => JSON.parse(readFileSync(join(coverage, name), 'utf8')).result as { url: string }[],
    )
    .map(({ url }) => url.replace(SOURCES, ''));
}
