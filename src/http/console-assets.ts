/** In the package, `scripts/bundle.mjs` replaces this module with the text of the files, so that bundlers keep them. */
export { readBuiltFile as readAsset } from './built-files.ts';
