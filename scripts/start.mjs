/**
 * `npm start [-- COMMAND OPTIONS]`: runs `holdfast` from the sources. The default command is
 * `demo`: a server in memory, whose console can start the demonstration.
 */
import { buildConsole } from './console.mjs';
import { ensureRunnable } from './setup.mjs';
import { runSource } from './source.mjs';

ensureRunnable();
const args = process.argv.slice(2);
if (!/^\w/.test(args[0] ?? '')) args.unshift('demo');
if (['demo', 'server', 'console'].includes(args[0])) {
  console.error('building the console …');
  const error = await buildConsole();
  if (error !== undefined)
    console.error(`starting without the web console, whose build failed: ${error}`);
}
process.env.HOLDFAST_PROGRAM = 'npm start --';
console.error('In this clone, write "npm start --" in place of "holdfast".');
process.exitCode = await runSource('packages/holdfast/src/cli/main.ts', args);
