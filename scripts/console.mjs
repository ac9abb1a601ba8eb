/**
 * Builds the web console into `packages/console/dist`, and the page of the simulator into `packages/console/dist/simulator`, which any server for
 * static files can host. Neither sends requests to other origins.
 */
import { cpSync } from 'node:fs';
import { join } from 'node:path';
import { tool } from './tool.mjs';

const FROM = 'packages/console/src';

/** Resolves with undefined, or with the error output. */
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
    // The console uses pure parts of the packages. Their entry points also name code for Node.js, which the bundler drops.
    ...[
      '--conditions=holdfast/source',
      '--external:node:*',
      '--external:commander',
      '--external:pg',
    ],
    ...['--jsx-import-source=preact', ...(format ? [`--format=${format}`, '--target=es2023'] : [])],
  );
}
