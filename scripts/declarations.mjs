/** Writes each package's type declarations, keeping only those reachable from an entry point. */

import { cpSync, readFileSync, rmSync } from 'node:fs';
import { dirname, join, relative } from 'node:path';
import { tool } from './tool.mjs';
import { ENTRY_POINTS } from './workspaces.mjs';

const ALL = join('.cache', 'declarations');
const IMPORT = /(?:from |import[ (])['"](\.[^'"]*)\.ts['"]/g;

/** Passes `flags` to the compiler. Resolves to the error output, or `undefined` on success. */
export async function buildDeclarations(...flags) {
  rmSync(ALL, { recursive: true, force: true });
  const error = await tool('tsc', '-p', 'tsconfig.build.json', ...flags);
  if (error !== undefined) return error;
  const reached = new Set(
    ENTRY_POINTS.map(({ source }) => relative('packages', source).replace(/ts$/, 'd.ts')),
  );
  for (const file of reached) {
    cpSync(join(ALL, file), join('packages', file.replace('src', 'dist')));
    for (const [, path] of readFileSync(join(ALL, file), 'utf8').matchAll(IMPORT)) {
      reached.add(join(dirname(file), `${path}.d.ts`));
    }
  }
}
