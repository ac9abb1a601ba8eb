/** The command `holdfast`. Each of its commands has a file of its own, which is loaded only when it is needed. */
import { VERSION } from '../model/version.ts';
import { Command } from './command.ts';

type Load = () => Promise<{ readonly command: Command }>;

/** By the headings in the help. */
const GROUPS: Readonly<Record<string, Readonly<Record<string, Load>>>> = {
  'Run commands:': {
    run: () => import('./locks/run.ts'),
    lead: () => import('./locks/lead.ts'),
    migrate: () => import('./migrate/migrate.ts'),
    cooldown: () => import('./locks/cooldown.ts'),
    cron: () => import('./schedules/cron.ts'),
  },
  'Locks by hand:': {
    ls: () => import('./locks/ls.ts'),
    who: () => import('./locks/who.ts'),
    console: () => import('./console.ts'),
    take: () => import('./locks/take.ts'),
    renew: () => import('./locks/renew.ts'),
    release: () => import('./locks/release.ts'),
    break: () => import('./locks/break.ts'),
    token: () => import('./locks/token.ts'),
  },
  'Values:': {
    get: () => import('./keys/get.ts'),
    put: () => import('./keys/put.ts'),
    del: () => import('./keys/del.ts'),
    watch: () => import('./keys/watch.ts'),
  },
  'Refuse stale writers:': {
    guard: () => import('./guards/guard.ts'),
    sql: () => import('./guards/sql.ts'),
    'seal-keys': () => import('./guards/seal-keys.ts'),
    witness: () => import('./witness/witness.ts'),
    keeper: () => import('./witness/keeper.ts'),
  },
  'Server:': {
    serve: () => import('./serve/serve.ts'),
    api: () => import('./locks/api.ts'),
    user: () => import('./accounts/user.ts'),
    role: () => import('./accounts/role.ts'),
    tenant: () => import('./accounts/tenant.ts'),
  },
  'Stores:': {
    backup: () => import('./store/backup.ts'),
    restore: () => import('./store/restore.ts'),
    verify: () => import('./store/verify.ts'),
    copy: () => import('./store/copy.ts'),
    adopt: () => import('./store/adopt.ts'),
    advance: () => import('./store/advance.ts'),
  },
  'Help:': {
    demo: () => import('./demo.ts'),
    lab: () => import('./lab.ts'),
    doctor: () => import('./doctor/doctor.ts'),
    completion: () => import('./completion.ts'),
  },
};

const DESCRIPTION = `lets one process at a time do something, and refuses late writes of the others

  holdfast run nightly -- ./job.sh          runs the script while holding the lock "nightly"
  holdfast who nightly                      shows its holder
  holdfast help run                         shows the options of a command, with examples`;

/** Loads only the named command. Help, suggestions and completion need all of them. */
export async function loadProgram(named = ''): Promise<Command> {
  const program = new Command('holdfast')
    .description(DESCRIPTION)
    .version(VERSION, '-v, --version');
  const isKnown = Object.values(GROUPS).some((group) => Object.hasOwn(group, named));
  const needsAll = named === 'completion' || !(isKnown || ['-v', '--version'].includes(named));
  for (const [heading, group] of Object.entries(GROUPS)) {
    program.commandsGroup(heading);
    for (const [name, load] of Object.entries(group)) {
      if (needsAll || name === named) program.addCommand((await load()).command);
    }
  }
  return program.helpCommand('help [command]', 'show this list, or the options of a command');
}
