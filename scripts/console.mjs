/**
 * Builds the web console into `packages/console/dist`, and the simulator into
 * `packages/console/dist/simulator`. The simulator can be hosted on any static file server. Neither
 * makes cross-origin requests.
 */
import { cpSync } from 'node:fs';
import { join } from 'node:path';
import { tool } from './tool.mjs';

const FROM = 'packages/console/src';

/** Resolves to the error output, or `undefined` on success. */
export async function buildConsole(to = 'packages/console/dist') {
  const error =
    (await bundle('main.tsx', join(to, 'console.js'), 'esm')) ??
    (await bundle('styles/index.css', join(to, 'console.css'))) ??
    (await bundle('simulator/main.tsx', join(to, 'simulator/simulator.js'), 'iife')) ??
    (await bundle('simulator/worker.ts', join(to, 'simulator/worker.js'), 'iife')) ??
    (await bundle('simulator/simulator.css', join(to, 'simulator/simulator.css')));
  if (error !== undefined) return error;
  for (const name of ['index.html', 'icon.svg', 'simulator/index.html']) {
    cpSync(join(FROM, name), join(to, name));
  }
  cpSync(join(FROM, 'icon.svg'), join(to, 'simulator', 'icon.svg'));
}

function bundle(from, to, format) {
  return tool(
    'esbuild',
    join(FROM, from),
    `--outfile=${to}`,
    ...['--bundle', '--minify', '--log-level=warning', '--jsx=automatic'],
    // The console only uses pure code from our packages. Their entry points also export
    // Node.js-specific code, which gets tree-shaken.
    ...[
      '--conditions=holdfast/source',
      '--external:node:*',
      '--external:commander',
      '--external:pg',
    ],
    ...['--jsx-import-source=preact', ...(format ? [`--format=${format}`, '--target=es2025'] : [])],
  );
}
