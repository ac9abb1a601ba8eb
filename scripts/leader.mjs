/** `npm run leader` runs the README's first sample, after installing what it needs. */
import { ensureRunnable } from './setup.mjs';
import { runSource } from './source.mjs';

await ensureRunnable();
process.exitCode = await runSource('demo/leader.ts');
