#!/usr/bin/env node
/** `holdfast COMMAND …`: runs the command, and converts its errors to messages and exit codes. */
import { refProcess, unrefProcess } from '../base/node/system.ts';
import { VERSION } from '../engine/embedded-options.ts';
import { HoldfastError, invalidArgument } from '../model/errors.ts';
import type { Commands } from './command.ts';
import { EXIT, exitCodeOf } from './exit-codes.ts';
import { keepOutputBlocking } from './run/shared-output.ts';
import { suggest } from './suggestion.ts';

const COMMANDS: Commands = {
  run: () => import('./locks/run.ts'),
  lead: () => import('./locks/lead.ts'),
  take: () => import('./locks/take.ts'),
  renew: () => import('./locks/renew.ts'),
  release: () => import('./locks/release.ts'),
  cooldown: () => import('./locks/cooldown.ts'),
  ls: () => import('./locks/ls.ts'),
  who: () => import('./locks/who.ts'),
  break: () => import('./locks/break.ts'),
  cron: () => import('./schedules/cron.ts'),
  'agent-hook': () => import('./locks/agent-hook.ts'),
  get: () => import('./keys/get.ts'),
  put: () => import('./keys/put.ts'),
  del: () => import('./keys/del.ts'),
  watch: () => import('./keys/watch.ts'),
  token: () => import('./locks/token.ts'),
  era: () => import('./store/era.ts'),
  user: () => import('./accounts/user.ts'),
  role: () => import('./accounts/role.ts'),
  tenant: () => import('./accounts/tenant.ts'),
  serve: () => import('./serve/serve.ts'),
  demo: () => import('./demo.ts'),
  lab: () => import('./lab.ts'),
  backup: () => import('./store/backup.ts'),
  restore: () => import('./store/restore.ts'),
  verify: () => import('./store/verify.ts'),
  copy: () => import('./store/copy.ts'),
  adopt: () => import('./store/adopt.ts'),
  guard: () => import('./guards/guard.ts'),
  'seal-keys': () => import('./guards/seal-keys.ts'),
  witness: () => import('./guards/witness.ts'),
  'git-hook': () => import('./guards/git-hook.ts'),
  doctor: () => import('./doctor/doctor.ts'),
  completion: () => import('./completion.ts'),
  help: () => import('./help.ts'),
  supervise: () => import('./run/supervisor.ts'),
};

async function main(args: readonly string[]): Promise<number> {
  if (['--help', '-h', undefined].includes(args[0])) return await main(['help']);
  const [first = ''] = args;
  if (first === '--version' || first === '-v') {
    console.log(VERSION);
    return 0;
  }
  const isNamed = Object.hasOwn(COMMANDS, first);
  const load = COMMANDS[isNamed ? first : 'serve']!;
  if (!isNamed && !first.startsWith('-')) {
    const hint = suggest(first, Object.keys(COMMANDS));
    console.error(`holdfast: there is no command "${first}"${hint}: see holdfast --help`);
    return EXIT.usage;
  }
  const { command } = await load();
  const rest = isNamed ? args.slice(1) : args;
  // Arguments after `--` belong to another program.
  const own = rest.includes('--') ? rest.slice(0, rest.indexOf('--')) : rest;
  if (own.includes('--help') || own.includes('-h')) {
    console.log(command.usage);
    return 0;
  }
  refusePasswords(own);
  // A request alone does not keep the process running until its answer.
  refProcess();
  const running = (async () => await command.run(rest, COMMANDS))().finally(unrefProcess);
  return await running.catch((error) => {
    if (error.code !== 'ERR_PARSE_ARGS_UNKNOWN_OPTION') throw error;
    const [option = ''] = /-[\w-]+/.exec(error.message) ?? [];
    const hint = suggest(option, command.usage.match(/--[a-z-]+/g) ?? []);
    const meant = isNamed ? undefined : own.find((arg) => Object.hasOwn(COMMANDS, arg));
    const name = isNamed ? first : 'serve';
    console.error(
      meant
        ? `holdfast: options follow the command: holdfast ${meant} ${option} …`
        : `holdfast: there is no option ${option}${hint}: see holdfast ${name} --help`,
    );
    return EXIT.usage;
  });
}

function refusePasswords(args: readonly string[]): void {
  if (!args.some((arg) => /^(--[\w-]+=)?[a-z+]+:\/\/[^/?]*:[^/?]*@/i.test(arg))) return;
  const text =
    'other users can see a password in an argument: write the URL without it, and set HOLDFAST_PASSWORD (for PostgreSQL PGPASSWORD)';
  throw invalidArgument(text);
}

/** `console.log` ignores errors, so a command would succeed although its result is lost, as on a full disk. */
function reportLostOutput({ code, message }: NodeJS.ErrnoException): void {
  // The reader, such as `head`, has closed the pipe.
  if (code === 'EPIPE') return;
  console.error(`holdfast: cannot write the output: ${message}`);
  process.once('exit', () => {
    process.exitCode ||= EXIT.unavailable;
  });
}

// Output must stay blocking even while these commands wait for a lock, because the holder's command may write to the
// same pipe.
if (['run', 'lead', 'cron', 'take', 'supervise'].includes(process.argv[2] ?? ''))
  keepOutputBlocking();
// A command goes on when the reader of its messages has ended.
process.stderr.on('error', () => {});
process.stdout.on('error', () => {}).once('error', reportLostOutput);
process.exitCode = await main(process.argv.slice(2)).catch((error: unknown) => {
  if (HoldfastError.is(error)) {
    console.error(`holdfast: ${error.message}`);
    return exitCodeOf(error);
  }
  if ((error as NodeJS.ErrnoException).code?.startsWith('ERR_PARSE_ARGS')) {
    console.error(`holdfast: ${(error as Error).message}`);
    return EXIT.usage;
  }
  console.error(error);
  return 1;
});
