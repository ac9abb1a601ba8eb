/** Builds, packs, and installs the packages the way a user would receive them. */

import { execFileSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import {
  chmodSync,
  cpSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  rmSync,
  symlinkSync,
} from 'node:fs';
import { dirname, join, resolve } from 'node:path';
import { bundle } from './bundle.mjs';
import { buildConsole } from './console.mjs';
import { buildDeclarations } from './declarations.mjs';
import { LIBRARY, PUBLISHED } from './workspaces.mjs';

const CACHE = resolve('.cache/packed');
const WORKSPACES = readdirSync('packages').map((name) => `packages/${name}`);
/** Files that are copied from the repository root into each published package. */
const SHARED_FILES = ['CHANGELOG.md', 'LICENSE', 'SECURITY.md'];

/**
 * Writes a clean `dist/` in each package. Resolves to the error output, or `undefined` on success.
 */
export async function build() {
  for (const folder of WORKSPACES) rmSync(join(folder, 'dist'), { recursive: true, force: true });
  for (const { folder } of PUBLISHED) {
    for (const file of SHARED_FILES) cpSync(file, join(folder, file));
  }
  let error = (await buildDeclarations()) ?? (await buildConsole());
  for (const one of PUBLISHED) error ??= await bundle(one);
  return error;
}

/** Packs a package and returns the tarball's path. Only rebuilds if a source file changed. */
export async function pack({ folder, manifest } = LIBRARY) {
  const tarballs = join(CACHE, hashSources());
  const name = manifest.name.replace('@', '').replace('/', '-');
  const tarball = join(tarballs, `${name}-${manifest.version}.tgz`);
  if (existsSync(tarball) && existsSync(join(folder, manifest.main))) return tarball;
  const error = await build();
  if (error !== undefined) throw new Error(error);
  rmSync(CACHE, { recursive: true, force: true });
  mkdirSync(tarballs, { recursive: true });
  const workspaces = PUBLISHED.map((one) => `--workspace=${one.folder}`);
  execFileSync(
    'npm',
    ['pack', '--silent', '--ignore-scripts', '--pack-destination', tarballs, ...workspaces],
    {
      shell: process.platform === 'win32',
    },
  );
  return tarball;
}

/**
 * Installs the library and `packages`, which can include our optional packages. Only declared
 * dependencies and the Node.js types are linked in addition, so an undeclared import fails.
 */
export async function installPacked(project, packages = []) {
  const modules = resolve(project, 'node_modules');
  const link = (from, name) => {
    mkdirSync(dirname(join(modules, name)), { recursive: true });
    symlinkSync(from, join(modules, name));
  };
  const names = new Set(['holdfast', '@types/node', 'undici-types', ...packages]);
  for (const name of names) {
    const ours = PUBLISHED.find(({ manifest }) => manifest.name === name);
    if (!ours) {
      link(resolve('node_modules', name), name);
      continue;
    }
    mkdirSync(join(modules, name), { recursive: true });
    execFileSync('tar', [
      '-xzf',
      await pack(ours),
      '-C',
      join(modules, name),
      '--strip-components=1',
    ]);
    for (const dependency of Object.keys(ours.manifest.dependencies)) names.add(dependency);
  }
  const command = join(modules, 'holdfast', LIBRARY.manifest.bin.holdfast);
  chmodSync(command, 0o755);
  link(command, '.bin/holdfast');
}

function hashSources() {
  const files = ['.', 'scripts', ...WORKSPACES.map((folder) => `${folder}/src`)]
    .flatMap((folder) => readdirSync(folder, { recursive: folder !== '.', withFileTypes: true }))
    .filter((entry) => entry.isFile() && !/\.(test\.ts|log|tgz)$/.test(entry.name))
    .map(({ parentPath, name }) => join(parentPath, name));
  for (const { folder } of PUBLISHED) files.push(`${folder}/package.json`, `${folder}/README.md`);
  const hash = createHash('sha256');
  for (const file of files.sort()) hash.update(file).update(readFileSync(file));
  return hash.digest('hex').slice(0, 16);
}
