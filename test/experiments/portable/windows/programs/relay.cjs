/**
 * Runs a command and relays its output, because under Wine, `process.stdout` fails on a Unix pipe.
 */
const { spawn } = require('node:child_process');
const { writeSync } = require('node:fs');

// Hide `process.stderr`, which also fails under Wine, because Node.js opens it whenever a socket
// closes.
Object.defineProperty(process, 'stderr', { value: undefined });
const [program, ...args] = process.argv.slice(2);
const child = spawn(program, args, { stdio: ['ignore', 'pipe', 'pipe'] });
child.stdout.on('data', (chunk) => writeSync(1, chunk));
child.stderr.on('data', (chunk) => writeSync(2, chunk));
child.on('close', (code) => process.exit(code ?? 1));
