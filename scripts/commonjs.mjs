/**
 * Writes a CommonJS copy of each bundled file that an entry point reaches, for Jest, whose `require` cannot load ES modules.
 * Node.js itself takes the ES modules also for `require` (the condition `module-sync`), so an application never has two copies.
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
      target: 'node20.19',
      // Jest also refuses `import()`.
      supported: { 'dynamic-import': false },
      // Names stay, for stack traces.
      minifyWhitespace: true,
      logLevel: 'error',
    });
    for (const [, path] of code.matchAll(OWN_IMPORT)) reached.add(join(dirname(file), path));
    // Tools that read exports without running the file find a default export only in this form.
    const hint = code.includes('default:()=>') ? '0&&(exports.__esModule=exports.default=0);' : '';
    writeFileSync(`${file}.cjs`, `'use strict';${code.replace(OWN_IMPORT, '$1.cjs')}${hint}`);
  }
}

/** Both forms share their declarations, so that a class of one is a class of the other. */
function writeTypes(entry) {
  const from = `from './${basename(entry)}.js';\n`;
  const hasDefault = /\bas default\b|export default/.test(readFileSync(`${entry}.d.ts`, 'utf8'));
  writeFileSync(
    `${entry}.d.cts`,
    `export * ${from}${hasDefault ? `export { default } ${from}` : ''}`,
  );
}
