/**
 * Bundles the demo into a temporary directory and runs it from there. Once it's up, it never reads the checkout
 * again, so reinstalling `node_modules` or rebuilding the console can't break it.
 */
import { cpSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { buildConsole } from './console.mjs';

/** PGlite looks for its WebAssembly next to its own code, and loads all of it at startup. */
const keepPgliteInPlace = {
  name: 'keep-pglite-in-place',
  setup({ onResolve }) {
    onResolve({ filter: /^@electric-sql\// }, ({ path }) => ({
      path: import.meta.resolve(path),
      external: true,
    }));
  },
};

/** Resolves once the demo has stopped. */
export async function startDemo(port) {
  const stopped = new Promise((resolve) => {
    for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP']) process.on(signal, resolve);
  });
  const folder = mkdtempSync(join(tmpdir(), 'holdfast-demo-'));
  process.on('exit', () => rmSync(folder, { recursive: true, force: true, maxRetries: 3 }));
  console.error('Building the demo…');
  // Ctrl-C also kills the compiler, which shouldn't be reported as a failed build.
  const isBuilt = await Promise.race([
    bundleDemo(folder).then(() => true),
    stopped.then(() => false),
  ]);
  if (!isBuilt) return;
  const { runDemo } = await import(pathToFileURL(join(folder, 'main.mjs')).href);
  await runDemo({ port, stopped, buildPages: () => bundlePages(folder) });
}

async function bundleDemo(outdir) {
  // This file is loaded before esbuild has been installed.
  const { build } = await import('esbuild');
  await build({
    entryPoints: {
      main: 'demo/main.ts',
      worker: 'demo/worker/main.ts',
      database: 'demo/database.ts',
    },
    outdir,
    outExtension: { '.js': '.mjs' },
    bundle: true,
    format: 'esm',
    platform: 'node',
    target: 'node26',
    conditions: ['holdfast/source'],
    plugins: [keepPgliteInPlace],
    // `pg` is CommonJS, and requires Node's built-in modules.
    banner: {
      js: `const require = process.getBuiltinModule('module').createRequire(import.meta.url);`,
    },
  });
}

async function bundlePages(folder) {
  const { build } = await import('esbuild');
  await build({
    entryPoints: ['main.tsx', 'page.css', 'tabs.ts', 'tabs.css'].map((name) => `demo/page/${name}`),
    outdir: folder,
    bundle: true,
    format: 'esm',
    jsx: 'automatic',
    jsxImportSource: 'preact',
  });
  cpSync('demo/page/index.html', join(folder, 'index.html'));
  // When the library runs from its sources, it looks for the console's files in this package.
  const built = join(folder, 'node_modules/@holdfast/console/dist');
  const error = await buildConsole(built);
  if (error !== undefined) throw new Error(`The console failed to build: ${error}`);
  cpSync(join(built, 'simulator'), join(folder, 'simulator'), { recursive: true });
}
