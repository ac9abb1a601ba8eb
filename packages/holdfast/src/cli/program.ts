/** The command `holdfast`. Each of its commands has a file of its own, which is loaded only when it is needed. */
import { invalidArgument } from '../model/errors.ts';
import { VERSION } from '../model/version.ts';
import { Command } from './command.ts';
import { formatTopHelp, fullName } from './help/help.ts';
import { loadCommand } from './optional-packages.ts';

/** `args` are the words after the name of the command. */
type Load = (args: readonly string[]) => Promise<{ readonly command: Command }>;
type Commands = Readonly<Record<string, Load>>;

const COMMANDS: Commands = {
  run: () => import('./locks/run.ts'),
  lead: () => import('./locks/lead.ts'),
  cron: () => import('./schedules/cron.ts'),
  ls: () => import('./locks/ls.ts'),
  console: () => import('./console.ts'),
  doctor: () => import('./doctor/doctor.ts'),
  jobs: () => import('./jobs/jobs.ts'),
  effects: () => import('./jobs/effects.ts'),
  sql: () => import('./guards/sql.ts'),
  lock: group('lock', 'act on one lock', {
    who: () => import('./locks/who.ts'),
    break: () => import('./locks/break.ts'),
    take: () => import('./locks/take.ts'),
    renew: () => import('./locks/renew.ts'),
    release: () => import('./locks/release.ts'),
    token: () => import('./locks/token.ts'),
    cooldown: () => import('./locks/cooldown.ts'),
  }),
  server: group('server', 'run and manage a server for clients of etcd', {
    run: () => loadCommand('@holdfast/etcd', 'run'),
    user: () => loadCommand('@holdfast/etcd', 'user'),
    role: () => loadCommand('@holdfast/etcd', 'role'),
    tenant: () => loadCommand('@holdfast/etcd', 'tenant'),
    'signing-keys': () => import('./guards/signing-keys.ts'),
  }),
  store: group('store', 'maintain the store of the locks', {
    backup: () => import('./store/backup.ts'),
    restore: () => import('./store/restore.ts'),
    verify: () => import('./store/verify.ts'),
    copy: () => import('./store/copy.ts'),
    adopt: () => import('./store/adopt.ts'),
    advance: () => import('./store/advance.ts'),
  }),
  kv: group('kv', 'read and write values', {
    get: () => import('./keys/get.ts'),
    put: () => import('./keys/put.ts'),
    del: () => import('./keys/del.ts'),
    watch: () => import('./keys/watch.ts'),
  }),
  witness: () => loadCommand('@holdfast/byzantine', 'witness'),
  guard: () => import('./guards/guard.ts'),
  migrate: () => import('./guards/migrate.ts'),
  api: () => import('./locks/api.ts'),
  simulator: () => import('./simulator.ts'),
  completion: () => import('./completion.ts'),
};

const DESCRIPTION = `lets one process at a time do something, and refuses late writes of the others

  holdfast run nightly -- ./job.sh          runs the script while holding the lock "nightly"
  holdfast lock who nightly                 shows its holder
  holdfast help run                         shows the options of a command, with examples`;

/** Resolves to the exit code. */
export async function runProgram(args: readonly string[]): Promise<number> {
  // Commander's own `help` would ignore the name of a subcommand.
  if (args.length === 0 || args[0] === 'help') {
    const names = args.slice(1).filter((word) => !word.startsWith('-'));
    return await runProgram([...names, '--help']);
  }
  const program = await loadProgram(args);
  ensureNoMisplacedOptions(program, args);
  return await program.run(args);
}

/** Loads what these arguments need. Without arguments, it loads all commands. */
export async function loadProgram(args: readonly string[] = []): Promise<Command> {
  const program = new Command('holdfast')
    .description(DESCRIPTION)
    .version(VERSION, '-v, --version');
  program.configureHelp({ ...program.configureHelp(), formatHelp: formatTopHelp });
  if (args[0] === '-v' || args[0] === '--version') return program;
  return await addCommands(program, COMMANDS, args[0] === 'completion' ? [] : args);
}

function group(name: string, about: string, commands: Commands): Load {
  return async (args) => ({
    command: await addCommands(new Command(name).description(about), commands, args),
  });
}

/** Adds only the command that the arguments name. If they name none, the help and the suggestions need all. */
async function addCommands(
  parent: Command,
  commands: Commands,
  [name = '', ...rest]: readonly string[],
): Promise<Command> {
  if (Object.hasOwn(commands, name))
    return parent.addCommand((await commands[name]!(rest)).command);
  for (const load of Object.values(commands)) parent.addCommand((await load([])).command);
  return parent;
}

/** Names the right command if the user has left out its group, or looks for `ls` or `run` in the group `lock`. */
function ensureNoMisplacedOptions(
  program: Command,
  [name, verb, ...rest]: readonly string[],
): void {
  const command = program.commands.find((one) => one.name() === name);
  if (!command) {
    const meant = program.commands
      .flatMap((one) => one.commands)
      .filter((one) => one.name() === name);
    if (meant.length > 0)
      throw invalidArgument(`unknown command '${name}': write ${meant.map(fullName).join(' or ')}`);
  } else if (name === 'lock' && !command.commands.some((one) => one.name() === verb)) {
    if (verb === 'ls') throw invalidArgument('to list the locks, write holdfast ls');
    if (verb === 'run' || rest.includes('--'))
      throw invalidArgument('to run a command under a lock, write holdfast run LOCK -- COMMAND');
  }
}
