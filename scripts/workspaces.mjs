/** The published packages and their entry points. Paths are relative to the repository root. */
import { readFileSync } from 'node:fs';
import { fileURLToPath } from 'node:url';

/** Benchmarks run a copy of this file in `.cache/bench`. */
const ROOT = fileURLToPath(new URL('..', import.meta.url)).replace(/\.cache.(bench.)?$/, '');

function readPackage(folder) {
  const manifest = JSON.parse(readFileSync(`${ROOT}${folder}/package.json`, 'utf8'));
  const entryPoints = Object.entries(manifest.exports)
    .filter(([, target]) => target.default)
    .map(([path, target]) => ({
      name: manifest.name + path.slice(1),
      source: folder + target['holdfast/source'].slice(1),
      types: folder + target.default.slice(1).replace(/js$/, 'd.ts'),
    }));
  return { folder, manifest, entryPoints };
}

export const LIBRARY = readPackage('packages/holdfast');
export const ETCD = readPackage('packages/etcd');
export const BYZANTINE = readPackage('packages/byzantine');
/** These depend on the library, which loads them on demand. */
export const OPTIONAL = [ETCD, BYZANTINE];
export const PUBLISHED = [LIBRARY, ...OPTIONAL];

export const ENTRY_POINTS = PUBLISHED.flatMap(({ entryPoints }) => entryPoints);
/** The public entry points. The rest are only for imports between our packages. */
export const PUBLIC_ENTRY_POINTS = ENTRY_POINTS.filter(({ name }) => !name.endsWith('/internal'));
