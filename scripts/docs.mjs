/** `npm run docs` regenerates the documentation that's derived from source code. */
import { ensureInstalled } from './setup.mjs';
import { runSource } from './source.mjs';

await ensureInstalled();
process.exitCode = await runSource('scripts/write-documents.ts');
