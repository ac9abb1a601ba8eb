/** `npm run site [-- --port N | --build]` builds the documentation site and serves it locally. */
import { ensureRunnable } from './setup.mjs';
import { runSource } from './source.mjs';

// The site needs a server, a compiler, and the packages whose types appear in the API reference.
await ensureRunnable(['express', 'typescript', '@types/node', '@nestjs/common', 'prom-client']);
process.exitCode = await runSource('scripts/site/main.ts', process.argv.slice(2));
