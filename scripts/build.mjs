/**
 * `npm run build` writes a clean `dist/` with type declarations and one bundle per entry point.
 * With `--interface`, it also updates the public API reports.
 */

import { reportInterface } from './interface.mjs';
import { build } from './packed.mjs';
import { ensureInstalled } from './setup.mjs';

await ensureInstalled();
let error = await build();
if (process.argv.includes('--interface')) error ??= await reportInterface({ shouldWrite: true });
if (error !== undefined) {
  console.error(error.trimEnd());
  process.exitCode = 1;
}
