/**
 * `npm run prove|bench|example -- NAME …`: installs missing packages and runs runner.ts. Benchmarks
 * run compiled, because a loader would slow our functions down.
 */
import { compile } from './compile.mjs';
import { ensureInstalled } from './setup.mjs';
import { runNode, runSource } from './source.mjs';

await ensureInstalled();
const args = process.argv.slice(2);
process.exitCode = await (args[0] === 'bench'
  ? runNode([await compile(), ...args])
  : runSource('scripts/runner.ts', args));
