/**
 * Writes a CommonJS copy of every bundled file that's reachable from an entry point, because Jest's
 * `require` can't load ES modules. Node.js itself uses the ES modules even for `require` (through
 * the `module-sync` condition), so an application never loads two copies.
 */
import { readFileSync, writeFileSync } from 'node:fs';
import { basename, dirname, join, normalize } from 'node:path';

const OWN_IMPORT = /(?<=require\(")(\.[^"]*)\.js(?=")/g;

export async function writeCommonJs({ entryPoints }) {
  const { transform } = await import('esbuild');
  const entries = entryPoints.map(({ types }) => normalize(types.replace(/\.d\.ts$/, '')));
  for (const entry of entries) writeTypes(entry);
  const reached = new Set(entries);
  for (const file of reached) {
    const { code } = await transform(readFileSync(`${file}.js`, 'utf8'), {
      format: 'cjs',
      target: 'node26',
      // Jest doesn't support `import()` either.
      supported: { 'dynamic-import': false },
      // Keep names so that stack traces stay readable.
      minifyWhitespace: true,
      logLevel: 'error',
    });
    for (const [, path] of code.matchAll(OWN_IMPORT)) reached.add(join(dirname(file), path));
    // Tools that detect exports statically only recognize a default export in this form.
    const hint = code.includes('default:()=>') ? '0&&(exports.__esModule=exports.default=0);' : '';
    writeFileSync(`${file}.cjs`, `'use strict';${code.replace(OWN_IMPORT, '$1.cjs')}${hint}`);
  }
}

/** The ESM and CommonJS builds share declarations, so their class types are interchangeable. */
function writeTypes(entry) {
  const from = `from './${basename(entry)}.js';\n`;
  const hasDefault = /\bas default\b|export default/.test(readFileSync(`${entry}.d.ts`, 'utf8'));
  writeFileSync(
    `${entry}.d.cts`,
    `export * ${from}${hasDefault ? `export { default } ${from}` : ''}`,
  );
}
