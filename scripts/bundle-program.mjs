/** `node bundle-program.mjs SOURCE ENTRY`: writes a bundle for bundled.ts, with the sources of our packages in it. */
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
  // As in the package: a process loads only what its command needs.
  splitting: true,
  platform: 'node',
  format: 'esm',
  target: 'node20.19',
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

/** Other processes may run or make the same bundle at this moment. */
function replace(path, contents) {
  const own = `${path}.${process.pid}`;
  mkdirSync(FOLDER, { recursive: true });
  writeFileSync(own, contents);
  renameSync(own, path);
}

/** The names of shared parts contain a hash, so parts of earlier sources stay behind. */
function removeOld() {
  for (const name of readdirSync(FOLDER)) {
    const path = join(FOLDER, name);
    const { mtimeMs } = statSync(path, { throwIfNoEntry: false }) ?? {};
    if (mtimeMs !== undefined && Date.now() - mtimeMs > KEPT_MS) rmSync(path, { force: true });
  }
}
