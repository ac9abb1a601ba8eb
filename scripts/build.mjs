/**
 * `npm run build`: writes a clean `dist/`, with types by the compiler and one bundle for each entry
 * point. `--interface` then writes the report of the public interface.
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
