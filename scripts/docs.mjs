/** `npm run docs`: writes the documents that are generated from the sources. */
import { ensureInstalled } from './setup.mjs';
import { runSource } from './source.mjs';

await ensureInstalled();
process.exitCode = await runSource('scripts/write-documents.ts');
