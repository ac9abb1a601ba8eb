/**
 * Bundles a package into one file for each entry point, with chunks for shared code. Node.js
 * needs more than a millisecond for each file, so this makes `import 'holdfast'` three times as
 * fast.
 */

import { mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { writeCommonJs } from './commonjs.mjs';
import { LIBRARY } from './workspaces.mjs';

/**
 * The bundlers of applications would leave the console's files behind, so their text becomes a module. That is CommonJS,
 * which both forms of the package can load. The files must have been built.
 */
const embedConsole = {
  name: 'embed-console',
  setup({ onStart, onResolve }) {
    const [built, parts] = ['packages/console/dist', `${LIBRARY.folder}/dist/parts`];
    onStart(() => {
      const files = readdirSync(built, { recursive: true })
        .filter((name) => name !== 'simulator')
        .map((name) => [name.replaceAll('\\', '/'), readFileSync(`${built}/${name}`, 'utf8')]);
      mkdirSync(parts, { recursive: true });
      writeFileSync(
        `${parts}/console-assets.cjs`,
        `exports.readAsset = async (file) => (${JSON.stringify(Object.fromEntries(files))})[file];`,
      );
    });
    // Several entry points serve the console, so the importer is one of the shared parts.
    onResolve({ filter: /^\.\/assets\.ts$/ }, () => ({
      path: './console-assets.cjs',
      external: true,
    }));
  },
};

/**
 * esbuild makes one file for each set of entry points that share code, so a lock on a directory would load fifty. If every
 * file imports what that lock needs, all of it has the same set, and becomes one file.
 */
const CORE = 'holdfast-core';
const keepCoreTogether = {
  name: 'keep-core-together',
  setup({ onResolve, onLoad }) {
    onResolve({ filter: /^holdfast-core$/ }, () => ({
      path: CORE,
      namespace: 'build',
      sideEffects: true,
    }));
    onLoad({ filter: /^holdfast-core$/, namespace: 'build' }, () => ({
      contents: `import './src/index.ts'; import './src/backend/directory/open.ts';`,
      resolveDir: LIBRARY.folder,
    }));
  },
};

/**
 * `schedule` checks its expression at once, so it cannot wait for an import. The cron parser becomes a function in the
 * bundle instead, which is compiled and run when an expression is first used. With `require`, esbuild would wrap every
 * module of the core in a function, which Node.js then parses twice.
 */
const embedCronParser = {
  name: 'embed-cron-parser',
  setup({ onResolve, onLoad }) {
    onResolve({ filter: /^croner$/ }, () => ({ path: 'croner', namespace: 'build' }));
    onLoad({ filter: /^croner$/, namespace: 'build' }, () => ({
      contents: `/*! croner\n${readFileSync('node_modules/croner/LICENSE', 'utf8')}*/
        let croner;
        function load(module) {
          ${readFileSync('node_modules/croner/dist/croner.cjs', 'utf8')}
          return module.exports;
        }
        export function Cron(...args) {
          croner ??= load({});
          return new croner.Cron(...args);
        }`,
    }));
  },
};

/** Resolves with undefined, or with the errors. */
export async function bundle({ folder, manifest, entryPoints }) {
  const sources = entryPoints.map(({ source }) => source);
  const commands = Object.values(manifest.bin ?? {}).map((path) =>
    path.replace('./dist/', `${folder}/src/`).replace(/\.js$/, '.ts'),
  );
  // `npm test` and `npm start` load this file before they install esbuild.
  const { build } = await import('esbuild');
  try {
    await build({
      bundle: true,
      target: 'node20.19',
      logLevel: 'silent',
      entryPoints: [...sources, ...commands],
      outdir: `${folder}/dist`,
      outbase: `${folder}/src`,
      chunkNames: 'parts/[name]-[hash]',
      splitting: true,
      format: 'esm',
      platform: 'node',
      packages: 'external',
      ...(folder === LIBRARY.folder && {
        inject: [CORE],
        plugins: [embedConsole, keepCoreTogether, embedCronParser],
      }),
    });
    await writeCommonJs({ entryPoints });
    return undefined;
  } catch (error) {
    return error.message;
  }
}
