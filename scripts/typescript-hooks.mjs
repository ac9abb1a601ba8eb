/**
 * Removes the types when Node.js loads a TypeScript file, and keeps the result in `.cache/source`. The tests start
 * hundreds of processes, which must not compile the same files again.
 */
import { mkdirSync, readFileSync, renameSync, statSync, writeFileSync } from 'node:fs';
import { fileURLToPath } from 'node:url';

const CACHE = fileURLToPath(new URL('../.cache/source/', import.meta.url));
const PACKAGES = new URL('../packages/', import.meta.url).href;
const OPTIONS = {
  target: 'node20',
  jsx: 'automatic',
  jsxImportSource: 'preact',
  sourcemap: 'inline',
  sourcesContent: false,
};

/** The sources of one package import the sources of the other, also in a process that has not been given the condition. */
export function resolve(name, context, next) {
  if (!context.parentURL?.startsWith(PACKAGES) || context.parentURL.endsWith('.js'))
    return next(name, context);
  return next(name, { ...context, conditions: ['holdfast/source', ...context.conditions] });
}

export async function load(url, context, next) {
  // Vitest adds a query to the URL of a test file.
  const path = /^file:.*\.(mts|tsx?)(\?.*)?$/.test(url) && fileURLToPath(url);
  if (!path) return next(url, context);
  return { format: 'module', source: await withoutTypes(path), shortCircuit: true };
}

async function withoutTypes(path) {
  const { mtimeMs, size } = statSync(path);
  const version = `\n// ${mtimeMs} ${size}`;
  const kept = CACHE + path.replaceAll(/[\\/:]/g, '!');
  const present = read(kept);
  if (present?.endsWith(version)) return present;
  const { transformSync } = await import('esbuild');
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
    // The next process compiles it again.
  }
}

function read(path) {
  try {
    return readFileSync(path, 'utf8');
  } catch {
    return undefined;
  }
}
