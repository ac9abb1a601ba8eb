/**
 * Bundles a package into one file per entry point, plus chunks for shared code. Node.js spends over
 * a millisecond on each file it loads, so bundling makes `import 'holdfast'` three times as fast.
 */

import { mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { writeCommonJs } from './commonjs.mjs';
import { LIBRARY } from './workspaces.mjs';

/**
 * Embeds the console's assets in a module, because an application's bundler wouldn't copy loose
 * files. The module is CommonJS so that both the ESM and CommonJS builds can load it. The console
 * must be built first.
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
    // Several entry points serve the console, so the import comes from a shared chunk.
    onResolve({ filter: /^\.\/assets\.ts$/ }, () => ({
      path: './console-assets.cjs',
      external: true,
    }));
  },
};

/**
 * esbuild creates a chunk for each combination of entry points that share code, so acquiring a lock
 * on the directory backend would load fifty files. Making every file import that core code
 * collapses it into one chunk.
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
 * Loads the cron parser lazily. `schedule` validates its expression synchronously, which rules out
 * `import()`, so the parser is inlined as a function that's compiled on first use. Using `require`
 * would make esbuild wrap every core module in a function, which Node.js then parses twice.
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

/** Resolves to the error output, or `undefined` on success. */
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
      target: 'node26',
      // `prove windows` runs this bundle on Node.js 22, which can't parse `await using`.
      supported: { using: false },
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
