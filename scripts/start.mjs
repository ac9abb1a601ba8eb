/**
 * `npm start [-- --port N]` runs the demo, and `npm start -- COMMAND` runs the `holdfast` command from its sources. Both
 * install what they need first.
 */
import { buildConsole } from './console.mjs';
import { startDemo } from './demo.mjs';
import { ensureRunnable } from './setup.mjs';
import { runSource } from './source.mjs';

await ensureRunnable();
const args = process.argv.slice(2);
if (args.length === 0 || /^(--port|-p$)/.test(args[0])) await runDemo();
else process.exitCode = await runCommand();

async function runDemo() {
  try {
    await startDemo(args.length === 0 ? undefined : parsePort());
    process.exit(0);
  } catch (error) {
    console.error(error.message);
    process.exit(1);
  }
}

function parsePort() {
  const port = Number(/^(?:--port|-p)[ =](\d+)$/.exec(args.join(' '))?.[1]);
  if (port <= 65_535) return port;
  throw new Error('Pass a port from 0 to 65535, for example: npm start -- --port 8080');
}

async function runCommand() {
  if (['server', 'console'].includes(args[0])) {
    console.error('Building the console…');
    const error = await buildConsole();
    if (error !== undefined)
      console.error(`Starting without the web console, because it failed to build: ${error}`);
  }
  process.env.HOLDFAST_PROGRAM = 'npm start --';
  console.error(
    'In this checkout, write "npm start --" instead of "holdfast". Plain "npm start" runs the demo.',
  );
  return await runSource('packages/holdfast/src/cli/main.ts', args);
}
