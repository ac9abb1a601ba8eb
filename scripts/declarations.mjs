/** Writes the types of the package: only the declarations that its entry points reach. */
import { cpSync, readFileSync, rmSync } from 'node:fs';
import { dirname, join, relative } from 'node:path';
import { tool } from './tool.mjs';

const ALL = join('.cache', 'declarations');
const IMPORT = /(?:from |import[ (])['"](\.[^'"]*)\.ts['"]/g;

/** Resolves with undefined, or with the error output. */
export async function buildDeclarations() {
  rmSync(ALL, { recursive: true, force: true });
  const error = await tool('tsc', '-p', 'tsconfig.build.json', '--outDir', ALL);
  if (error !== undefined) return error;
  const { exports } = JSON.parse(readFileSync('package.json', 'utf8'));
  const reached = new Set(
    Object.values(exports).flatMap(({ types }) => (types ? relative('dist', types) : [])),
  );
  for (const file of reached) {
    cpSync(join(ALL, file), join('dist', file));
    for (const [, path] of readFileSync(join(ALL, file), 'utf8').matchAll(IMPORT)) {
      reached.add(join(dirname(file), `${path}.d.ts`));
    }
  }
}
