/**
 * Strips types when Node.js loads a TypeScript file. The output is cached in `.cache/source`,
 * because the tests start hundreds of processes that load the same files.
 */
import { mkdirSync, readFileSync, renameSync, statSync, writeFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { fileURLToPath } from 'node:url';

const CACHE = fileURLToPath(new URL('../.cache/source/', import.meta.url));
const PACKAGES = new URL('../packages/', import.meta.url).href;
const SUPPORT_ALIAS = '#support/';
const SUPPORT = new URL('../test/support/', import.meta.url).href;
const OPTIONS = {
  target: 'node26',
  jsx: 'automatic',
  jsxImportSource: 'preact',
  sourcemap: 'inline',
  sourcesContent: false,
};

/**
 * Resolves imports between our packages to their sources, even if the process was started without
 * the export condition. It also resolves the `#support/` alias, which `imports` in `package.json`
 * can't do, because it can't point outside a package.
 */
export function resolve(name, context, next) {
  // Compiled code, such as a benchmark, has to import other compiled code.
  if (context.parentURL?.endsWith('.js')) return next(name, context);
  if (name.startsWith(SUPPORT_ALIAS)) return next(name.replace(SUPPORT_ALIAS, SUPPORT), context);
  if (!context.parentURL?.startsWith(PACKAGES)) return next(name, context);
  return next(name, { ...context, conditions: ['holdfast/source', ...context.conditions] });
}

export function load(url, context, next) {
  // Vitest adds a query to the URL of a test file.
  const path = /^file:.*\.(mts|tsx?)(\?.*)?$/.test(url) && fileURLToPath(url);
  if (!path) return next(url, context);
  return { format: 'module', source: withoutTypes(path), shortCircuit: true };
}

function withoutTypes(path) {
  const { mtimeMs, size } = statSync(path);
  const version = `\n// ${mtimeMs} ${size}`;
  const kept = CACHE + path.replaceAll(/[\\/:]/g, '!');
  const present = read(kept);
  if (present?.endsWith(version)) return present;
  const { transformSync } = createRequire(import.meta.url)('esbuild');
  const loader = path.endsWith('x') ? 'tsx' : 'ts';
  const { code } = transformSync(readFileSync(path, 'utf8'), {
    ...OPTIONS,
    loader,
    sourcefile: path,
  });
  keep(kept, code + version);
  return code;
}

function keep(path, text) {
  // Other processes may write the same file.
  const own = `${path}.${process.pid}`;
  try {
    mkdirSync(CACHE, { recursive: true });
    writeFileSync(own, text);
    renameSync(own, path);
  } catch {
    // Caching is best effort. The next process can compile the file again.
  }
}

function read(path) {
  try {
    return readFileSync(path, 'utf8');
  } catch {
    return undefined;
  }
}
