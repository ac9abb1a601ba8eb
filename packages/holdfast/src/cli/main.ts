#!/usr/bin/env node
/** `holdfast COMMAND …`: runs the command, and converts its errors to messages and exit codes. */
import { inspect } from 'node:util';
import { refProcess, unrefProcess } from '../base/node/system.ts';
import { HoldfastError, invalidArgument } from '../model/errors.ts';
import { EXIT, exitCodeOf } from './exit-codes.ts';
import { printMessage } from './output.ts';
import { keepOutputBlocking } from './run/shared-output.ts';

async function main(args: readonly string[]): Promise<number> {
  // Arguments after `--` belong to another program.
  ensureNoPasswords(args.includes('--') ? args.slice(0, args.indexOf('--')) : args);
  if (/^--(?!help$|version$)/.test(args[0] ?? '')) {
    throw invalidArgument(`Options go after the command, as in: holdfast COMMAND ${args[0]} …`);
  }
  // Keep the process alive until the command finishes, which a pending request alone doesn't do.
  refProcess();
  try {
    // The supervisor is internal and has no arguments, so we skip the parser to start it faster.
    if (args[0] === 'supervise') return await (await import('./run/supervisor.ts')).supervise();
    const { runProgram } = await import('./program.ts');
    return await runProgram(args);
  } finally {
    unrefProcess();
  }
}

function ensureNoPasswords(args: readonly string[]): void {
  if (!args.some((arg) => /^(--[\w-]+=)?[a-z+]+:\/\/[^/?]*:[^/?]*@/i.test(arg))) return;
  const text =
    'Other users can see a password in a command-line argument. Remove it from the URL and set HOLDFAST_PASSWORD instead (or PGPASSWORD for PostgreSQL). If your Redis server has no named users, use redis://default@HOST as the URL. For --database, you can put the whole URL in HOLDFAST_DATABASE.';
  throw invalidArgument(text);
}

/**
 * Fails the command if its output couldn't be written, for example to a full disk. The print
 * functions ignore such errors.
 */
function reportLostOutput({ code, message }: NodeJS.ErrnoException): void {
  // A closed pipe isn't a failure. It only means that the reader, such as `head`, is done.
  if (code === 'EPIPE') return;
  printMessage(`holdfast: Couldn't write the output: ${message}`);
  process.once('exit', () => {
    process.exitCode ||= EXIT.unavailable;
  });
}

// Output must stay blocking even while these commands wait for a lock, because the holder's command may write to the
// same pipe.
if (['run', 'lead', 'migrate', 'cron', 'lock', 'supervise'].includes(process.argv[2] ?? ''))
  keepOutputBlocking();
// Keep running even if whatever was reading standard error has exited.
process.stderr.on('error', () => {});
process.stdout.on('error', () => {}).once('error', reportLostOutput);
process.exitCode = await main(process.argv.slice(2)).catch((error: unknown) => {
  if (HoldfastError.is(error)) {
    printMessage(`holdfast: ${error.message}`);
    return exitCodeOf(error);
  }
  // Indent the remaining lines, so that a newline in the message can't forge a line of output.
  const [first, ...rest] = inspect(error).split('\n');
  printMessage([first!, ...rest.map((line) => `  ${line}`)]);
  return 1;
});
