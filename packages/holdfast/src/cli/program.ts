/** The `holdfast` CLI. Each command lives in its own file and is loaded on demand. */
import { invalidArgument } from '../model/errors.ts';
import { VERSION } from '../model/version.ts';
import { Command } from './command.ts';
import { formatTopHelp, fullName } from './help/help.ts';
import { loadWitness } from './witness.ts';

/** `args` holds the words after the command's name. */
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
  lock: group('lock', 'Manage a single lock', {
    who: () => import('./locks/who.ts'),
    break: () => import('./locks/break.ts'),
    take: () => import('./locks/take.ts'),
    renew: () => import('./locks/renew.ts'),
    release: () => import('./locks/release.ts'),
    token: () => import('./locks/token.ts'),
    cooldown: () => import('./locks/cooldown.ts'),
  }),
  store: group('store', "Maintain a store (a lock backend's data)", {
    backup: () => import('./store/backup.ts'),
    restore: () => import('./store/restore.ts'),
    verify: () => import('./store/verify.ts'),
    copy: () => import('./store/copy.ts'),
    adopt: () => import('./store/adopt.ts'),
    advance: () => import('./store/advance.ts'),
  }),
  kv: group('kv', 'Read and write key-value pairs', {
    get: () => import('./keys/get.ts'),
    put: () => import('./keys/put.ts'),
    del: () => import('./keys/del.ts'),
    watch: () => import('./keys/watch.ts'),
  }),
  witness: loadWitness,
  guard: () => import('./guards/guard.ts'),
  migrate: () => import('./guards/migrate.ts'),
  api: () => import('./locks/api.ts'),
  simulator: () => import('./simulator.ts'),
  completion: () => import('./completion.ts'),
};

const DESCRIPTION = `Distributed locks, leader election, and exactly-once schedules, protected by fencing tokens

  holdfast run nightly -- ./job.sh   # run a script while holding the lock "nightly"
  holdfast lock who nightly          # see who holds the lock
  holdfast help run                  # show a command's options and examples`;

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

/**
 * Loads only the requested command. If there isn't one, it loads them all for the help output and
 * typo suggestions.
 */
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

/**
 * Suggests the right command if the user left out its group, or looked for `ls` or `run` under
 * `lock`.
 */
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
      throw invalidArgument(
        `Unknown command '${name}'. Did you mean ${meant.map(fullName).join(' or ')}?`,
      );
  } else if (name === 'lock' && !command.commands.some((one) => one.name() === verb)) {
    if (verb === 'ls') throw invalidArgument('To list locks, use holdfast ls.');
    if (verb === 'run' || rest.includes('--'))
      throw invalidArgument('To run a command under a lock, use holdfast run LOCK -- COMMAND.');
  }
}
