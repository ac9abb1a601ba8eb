/** Module hooks that load patched source code instead of the files on disk. */
import { transformSync } from 'esbuild';

let sources;

export function initialize(data) {
  sources = data;
}

export function load(url, context, next) {
  if (!sources.has(url)) return next(url, context);
  const { code } = transformSync(sources.get(url), { loader: 'ts', target: 'node20' });
  return { format: 'module', source: code, shortCircuit: true };
}
