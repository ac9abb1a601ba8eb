/**
 * Bundles TypeScript files, for programs that are started many times. A bundle starts in a third of the time that its
 * sources need.
 */

import { execFileSync } from 'node:child_process';
import { statSync } from 'node:fs';
import { join } from 'node:path';

/** Examples run this file from a bundle, and benchmarks from a compiled copy. */
const ROOT = new URL('..', import.meta.url).pathname.replace(/\.cache\/(bench\/)?$/, '');
const FOLDER = join(ROOT, '.cache/bundled');
const bundles = new Map<string, string>();

/**
 * Returns the path of the bundle of a file, which is given from the root of the repository. Each
 * process makes a bundle once, so that it is never older than the sources. The processes of one test run share it.
 */
export function bundled(path: string): string {
  const present = bundles.get(path);
  if (present) return present;
  const name = path.replaceAll('/', '-').replace(/\.ts$/, '');
  const entry = join(FOLDER, `${name}.mjs`);
  const madeAtMs = statSync(entry, { throwIfNoEntry: false })?.mtimeMs ?? 0;
  if (madeAtMs > Number(process.env.HOLDFAST_TESTS_BEGAN_MS)) return entry;
  // Plugins of esbuild need its asynchronous interface, so another process does the work.
  execFileSync(process.execPath, [
    join(ROOT, 'scripts/bundle-program.mjs'),
    join(ROOT, path),
    entry,
  ]);
  bundles.set(path, entry);
  return entry;
}
