/**
 * Bundles TypeScript files, for programs that are started many times. A bundle starts in a third of the time that its
 * sources need.
 */
import { mkdirSync, readdirSync, renameSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { buildSync } from 'esbuild';

/** Examples run this file from a bundle, and benchmarks from a compiled copy. */
const ROOT = new URL('..', import.meta.url).pathname.replace(/\.cache\/(bench\/)?$/, '');
/** Two folders below the root, because the sources find the console at `../../dist`. */
const FOLDER = join(ROOT, '.cache/bundled');
const KEPT_MS = 7 * 86_400_000;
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
  const { outputFiles } = buildSync({
    entryPoints: [{ in: join(ROOT, path), out: name }],
    outdir: FOLDER,
    outExtension: { '.js': '.mjs' },
    write: false,
    bundle: true,
    // As in the package: a process loads only what its command needs.
    splitting: true,
    platform: 'node',
    format: 'esm',
    target: 'node20.19',
    packages: 'external',
    conditions: ['holdfast/source'],
    logLevel: 'error',
  });
  // The entry is written last, because it imports the others.
  const isEntry = (file: { readonly path: string }): number => Number(file.path === entry);
  for (const file of outputFiles.sort((a, b) => isEntry(a) - isEntry(b))) {
    replace(file.path, file.contents);
  }
  removeOld();
  bundles.set(path, entry);
  return entry;
}

/** Other processes may run or make the same bundle at this moment. */
function replace(path: string, contents: Uint8Array): void {
  const own = `${path}.${process.pid}`;
  mkdirSync(FOLDER, { recursive: true });
  writeFileSync(own, contents);
  renameSync(own, path);
}

/** The names of shared parts contain a hash, so parts of earlier sources stay behind. */
function removeOld(): void {
  for (const name of readdirSync(FOLDER)) {
    const path = join(FOLDER, name);
    const { mtimeMs } = statSync(path, { throwIfNoEntry: false }) ?? {};
    if (mtimeMs !== undefined && Date.now() - mtimeMs > KEPT_MS) rmSync(path, { force: true });
  }
}
