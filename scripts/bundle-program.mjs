/**
 * `node bundle-program.mjs SOURCE ENTRY` bundles a program together with our packages' sources.
 * Used by bundled.ts.
 */
import {
  mkdirSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs';
import { basename, dirname, join } from 'node:path';
import { build } from 'esbuild';
import { OPTIONAL } from './workspaces.mjs';

const [source, entry] = process.argv.slice(2);
const FOLDER = dirname(entry);
const KEPT_MS = 7 * 86_400_000;

const includeOurPackages = {
  name: 'include-our-packages',
  setup({ onResolve, onLoad }) {
    onResolve({ filter: /^[@a-z]/ }, ({ path }) =>
      /^@?holdfast\b/.test(path) ? undefined : { external: true },
    );
    // `importPeer` hides its import from bundlers, so spell out the names of our optional packages.
    const imports = OPTIONAL.map(
      ({ manifest: { name } }) => `name === '${name}' ? import('${name}') : `,
    );
    onLoad({ filter: /holdfast.src.peer\.ts$/ }, ({ path }) => ({
      contents: readFileSync(path, 'utf8').replace('import(name)', `(${imports.join('')}$&)`),
      loader: 'ts',
    }));
  },
};

const { outputFiles } = await build({
  entryPoints: [{ in: source, out: basename(entry, '.mjs') }],
  outdir: FOLDER,
  outExtension: { '.js': '.mjs' },
  write: false,
  bundle: true,
  // Split the code like the published package, so a process only loads what its command needs.
  splitting: true,
  platform: 'node',
  format: 'esm',
  target: 'node26',
  plugins: [includeOurPackages],
  conditions: ['holdfast/source'],
  logLevel: 'error',
});
// The entry is written last, because it imports the others.
const isEntry = (file) => Number(file.path === entry);
for (const file of outputFiles.sort((a, b) => isEntry(a) - isEntry(b))) {
  replace(file.path, file.contents);
}
removeOld();

/** Writes atomically, because other processes may be running or building the same bundle. */
function replace(path, contents) {
  const own = `${path}.${process.pid}`;
  mkdirSync(FOLDER, { recursive: true });
  writeFileSync(own, contents);
  renameSync(own, path);
}

/** Chunk names contain a hash, so chunks from earlier builds would otherwise pile up. */
function removeOld() {
  for (const name of readdirSync(FOLDER)) {
    const path = join(FOLDER, name);
    const { mtimeMs } = statSync(path, { throwIfNoEntry: false }) ?? {};
    if (mtimeMs !== undefined && Date.now() - mtimeMs > KEPT_MS) rmSync(path, { force: true });
  }
}
