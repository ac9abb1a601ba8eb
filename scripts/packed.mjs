/** Builds and packs the package, and installs it as a user gets it. */
import { execFileSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import {
  chmodSync,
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

const CACHE = resolve('.cache/packed');
const SOURCES = ['src', 'console', 'lab', 'scripts'];
const manifest = JSON.parse(readFileSync('package.json', 'utf8'));

/** Writes a clean `dist/`. Resolves with undefined, or with the error output. */
export async function build() {
  rmSync('dist', { recursive: true, force: true });
  return (await buildDeclarations()) ?? (await buildConsole()) ?? (await bundle());
}

/** Resolves with the path of the tarball. Builds only if a source has changed. */
export async function pack() {
  const folder = join(CACHE, hashSources());
  const tarball = join(folder, `${manifest.name}-${manifest.version}.tgz`);
  if (existsSync(tarball) && existsSync(manifest.main)) return tarball;
  const error = await build();
  if (error !== undefined) throw new Error(error);
  rmSync(CACHE, { recursive: true, force: true });
  mkdirSync(folder, { recursive: true });
  execFileSync('npm', ['pack', '--silent', '--ignore-scripts', '--pack-destination', folder], {
    shell: process.platform === 'win32',
  });
  return tarball;
}

/** Links only the dependencies, the types of Node.js and `packages`, so that an undeclared import fails. */
export async function installPacked(project, packages = []) {
  const modules = resolve(project, 'node_modules');
  const target = join(modules, 'holdfast');
  mkdirSync(target, { recursive: true });
  execFileSync('tar', ['-xzf', await pack(), '-C', target, '--strip-components=1']);
  const link = (from, name) => {
    mkdirSync(dirname(join(modules, name)), { recursive: true });
    symlinkSync(from, join(modules, name));
  };
  const command = join(target, manifest.bin.holdfast);
  chmodSync(command, 0o755);
  link(command, '.bin/holdfast');
  for (const name of new Set([
    ...Object.keys(manifest.dependencies),
    '@types/node',
    'undici-types',
    ...packages,
  ])) {
    link(resolve('node_modules', name), name);
  }
}

function hashSources() {
  const files = ['.', ...SOURCES]
    .flatMap((folder) => readdirSync(folder, { recursive: folder !== '.', withFileTypes: true }))
    .filter((entry) => entry.isFile() && !/\.(test\.ts|log|tgz)$/.test(entry.name))
    .map(({ parentPath, name }) => join(parentPath, name));
  const hash = createHash('sha256');
  for (const file of files.sort()) hash.update(file).update(readFileSync(file));
  return hash.digest('hex').slice(0, 16);
}
