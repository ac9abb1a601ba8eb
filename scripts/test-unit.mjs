/** `npm run test:unit [-- --watch] [FILTER]`: the tests that need only Node.js. `test/support/unit-tests.ts` chooses them. */
import { ensureInstalled } from './setup.mjs';
import { runNode } from './source.mjs';

ensureInstalled();
const args = process.argv.slice(2);
const verb = args.includes('--watch') ? 'watch' : 'run';
process.env.HOLDFAST_TESTS = 'unit';
process.exitCode = await runNode(['node_modules/vitest/vitest.mjs', verb, ...args]);
