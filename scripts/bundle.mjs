/**
 * Bundles the package into one file for each entry point, with chunks for shared code. Node.js
 * needs more than a millisecond for each file, so this makes `import 'holdfast'` three times as
 * fast.
 */
import { readdirSync, readFileSync } from 'node:fs';

/** The bundlers of applications would leave the console's files behind. They must have been built. */
const embedConsole = {
  name: 'embed-console',
  setup: ({ onLoad }) =>
    onLoad({ filter: /console-assets\.ts$/ }, () => {
      const files = readdirSync('dist/console')
        .filter((name) => name !== 'lab')
        .map((name) => [name, readFileSync(`dist/console/${name}`, 'utf8')]);
      return {
        contents: `export const readAsset = async (file) => (${JSON.stringify(Object.fromEntries(files))})[file];`,
      };
    }),
};

/** Resolves with undefined, or with the errors. */
export async function bundle() {
  const { exports, bin } = JSON.parse(readFileSync('package.json', 'utf8'));
  const sources = Object.values(exports).flatMap((target) => target['holdfast/source'] ?? []);
  const commands = Object.values(bin).map((path) =>
    path.replace('./dist/', './src/').replace(/\.js$/, '.ts'),
  );
  // `npm test` and `npm start` load this file before they install esbuild.
  const { build } = await import('esbuild');
  try {
    await build({
      bundle: true,
      target: 'node20.19',
      logLevel: 'silent',
      entryPoints: [...sources, ...commands],
      outdir: 'dist',
      outbase: 'src',
      chunkNames: 'parts/[name]-[hash]',
      splitting: true,
      format: 'esm',
      platform: 'node',
      packages: 'external',
      plugins: [embedConsole],
    });
    return undefined;
  } catch (error) {
    return error.message;
  }
}
