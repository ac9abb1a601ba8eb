/**
 * Bundles TypeScript programs that are launched many times. A bundle starts three times as fast as
 * its sources.
 */

import { execFileSync } from 'node:child_process';
import { statSync } from 'node:fs';
import { join } from 'node:path';

/** The repository root, even if this file runs from a bundle or a compiled copy in `.cache/`. */
const ROOT = new URL('..', import.meta.url).pathname.replace(/\.cache\/(bench\/)?$/, '');
const FOLDER = join(ROOT, '.cache/bundled');
const bundles = new Map<string, string>();

/**
 * Bundles a file (given relative to the repository root) and returns the bundle's path. Each
 * process rebuilds the bundle once so that it's never stale, except that processes in the same test
 * run share a build.
 */
export function bundled(path: string): string {
  const present = bundles.get(path);
  if (present) return present;
  const name = path.replaceAll('/', '-').replace(/\.ts$/, '');
  const entry = join(FOLDER, `${name}.mjs`);
  const madeAtMs = statSync(entry, { throwIfNoEntry: false })?.mtimeMs ?? 0;
  if (madeAtMs > Number(process.env.HOLDFAST_TESTS_BEGAN_MS)) return entry;
  // esbuild plugins require the async API, so build in a child process to stay synchronous.
  execFileSync(process.execPath, [
    join(ROOT, 'scripts/bundle-program.mjs'),
    join(ROOT, path),
    entry,
  ]);
  bundles.set(path, entry);
  return entry;
}
