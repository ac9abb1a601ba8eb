/**
 * Compiles the benchmarks and their imports into `.cache/bench`, mirroring the repository's layout.
 */

import {
  copyFileSync,
  cpSync,
  mkdirSync,
  readdirSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { dirname, join, resolve } from 'node:path';
import { tool } from './tool.mjs';
import { PUBLISHED } from './workspaces.mjs';

const DIRECTORY = join('.cache', 'bench');

/** Resolves with the path of the compiled runner. */
export async function compile() {
  rmSync(DIRECTORY, { recursive: true, force: true });
  const error = await tool('tsc', '-p', 'tsconfig.bench.json');
  if (error !== undefined) throw new Error(error);
  // The compiler does not copy plain JavaScript and data.
  for (const name of readdirSync('scripts')) {
    if (/\.(mjs|json)$/.test(name))
      copyFileSync(join('scripts', name), join(DIRECTORY, 'scripts', name));
  }
  const noServices = join('scripts', 'no-services');
  cpSync(noServices, join(DIRECTORY, noServices), { recursive: true });
  const manifest = { type: 'module', imports: { '#support/*.ts': './test/support/*.js' } };
  writeFileSync(join(DIRECTORY, 'package.json'), JSON.stringify(manifest));
  for (const one of PUBLISHED) linkPackage(one);
  return join(DIRECTORY, 'scripts', 'runner.js');
}

/** The packages import each other by name, and must find the compiled copies. */
function linkPackage({ folder, manifest: { name, type, exports: targets } }) {
  const exports = {};
  for (const [path, target] of Object.entries(targets)) {
    exports[path] = target['holdfast/source']?.replace(/ts$/, 'js') ?? target;
  }
  writeFileSync(join(DIRECTORY, folder, 'package.json'), JSON.stringify({ name, type, exports }));
  const link = join(DIRECTORY, 'node_modules', name);
  mkdirSync(dirname(link), { recursive: true });
  symlinkSync(resolve(DIRECTORY, folder), link, 'junction');
}
