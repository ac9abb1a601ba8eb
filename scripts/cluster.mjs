/** `npm run cluster`: runs three etcd members on this machine, for the examples that need a majority. */
import { ensureInstalled } from './setup.mjs';
import { runSource } from './source.mjs';

await ensureInstalled();
process.exitCode = await runSource('examples/majority-quorum/serve.ts');
