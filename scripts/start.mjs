/**
 * `npm start [-- COMMAND OPTIONS]`: runs `holdfast` from the sources. The default command is
 * `serve`.
 */
import { buildConsole } from './console.mjs';
import { ensureRunnable } from './setup.mjs';
import { runSource } from './source.mjs';

ensureRunnable();
console.error('building the console …');
const error = await buildConsole();
if (error !== undefined)
  console.error(`starting without the web console, whose build failed: ${error}`);
const args = process.argv.slice(2);
if (args.length === 0)
  console.error('starting the server; for a demonstration, run: npm start -- demo');
const isNamed = /^\w/.test(args[0] ?? '');
process.exitCode = await runSource(
  'packages/holdfast/src/cli/main.ts',
  isNamed ? args : ['server', 'run', ...args],
);
