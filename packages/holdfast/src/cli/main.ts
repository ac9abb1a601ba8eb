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
    throw invalidArgument(`options follow the command: holdfast COMMAND ${args[0]} …`);
  }
  // A request alone does not keep the process running until its answer.
  refProcess();
  try {
    // Only Holdfast starts the supervisor. It has no arguments, and starts sooner without the parser.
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
    'other users can see a password in an argument: write the URL without it, and set HOLDFAST_PASSWORD (for PostgreSQL PGPASSWORD; for Redis without users, write redis://default@HOST). The whole URL of --database can be in HOLDFAST_DATABASE';
  throw invalidArgument(text);
}

/** Printing ignores errors, so a command would succeed although its result is lost, as on a full disk. */
function reportLostOutput({ code, message }: NodeJS.ErrnoException): void {
  // The reader, such as `head`, has closed the pipe.
  if (code === 'EPIPE') return;
  printMessage(`holdfast: cannot write the output: ${message}`);
  process.once('exit', () => {
    process.exitCode ||= EXIT.unavailable;
  });
}

// Output must stay blocking even while these commands wait for a lock, because the holder's command may write to the
// same pipe.
if (['run', 'lead', 'migrate', 'cron', 'lock', 'supervise'].includes(process.argv[2] ?? ''))
  keepOutputBlocking();
// A command goes on when the reader of its messages has ended.
process.stderr.on('error', () => {});
process.stdout.on('error', () => {}).once('error', reportLostOutput);
process.exitCode = await main(process.argv.slice(2)).catch((error: unknown) => {
  if (HoldfastError.is(error)) {
    printMessage(`holdfast: ${error.message}`);
    return exitCodeOf(error);
  }
  // The indent keeps a line feed in the message from forging a line of output.
  const [first, ...rest] = inspect(error).split('\n');
  printMessage([first!, ...rest.map((line) => `  ${line}`)]);
  return 1;
});
