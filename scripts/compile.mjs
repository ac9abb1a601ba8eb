/**
 * Compiles the benchmarks and their imports into `.cache/bench`, with the folder structure of the
 * repository.
 */
import { copyFileSync, cpSync, readdirSync, rmSync, symlinkSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { tool } from './tool.mjs';

const DIRECTORY = join('.cache', 'bench');
const PROTO = join('src', 'wire', 'messages', 'proto');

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
  for (const folder of [PROTO, join('scripts', 'no-services')]) {
    cpSync(folder, join(DIRECTORY, folder), { recursive: true });
  }
  // The console finds its built files from its own folder.
  symlinkSync(resolve('dist'), join(DIRECTORY, 'dist'), 'junction');
  return join(DIRECTORY, 'scripts', 'runner.js');
}
