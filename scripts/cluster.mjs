/**
 * `npm run cluster` starts a local three-member etcd cluster for the examples that need a quorum.
 */
import { ensureInstalled } from './setup.mjs';
import { runSource } from './source.mjs';

await ensureInstalled();
process.exitCode = await runSource('examples/majority-quorum/serve.ts');
