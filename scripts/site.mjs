/** `npm run site [-- --port N | --build]` builds the documentation site and serves it locally. */
import { ensureInstalled } from './setup.mjs';
import { runSource } from './source.mjs';

await ensureInstalled();
process.exitCode = await runSource('scripts/site/main.ts', process.argv.slice(2));
