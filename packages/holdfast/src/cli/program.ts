/** The command `holdfast`. Each of its commands has a file of its own, which is loaded only when it is needed. */
import type { Command as Commander, Help } from 'commander';
import { VERSION } from '../model/version.ts';
import { Command } from './command.ts';
import { loadEtcdCommand } from './etcd-package.ts';

type Load = () => Promise<{ readonly command: Command }>;

const EVERYDAY: Readonly<Record<string, Load>> = {
  run: () => import('./locks/run.ts'),
  lead: () => import('./locks/lead.ts'),
  cron: () => import('./schedules/cron.ts'),
  ls: () => import('./locks/ls.ts'),
  console: () => import('./console.ts'),
  doctor: () => import('./doctor/doctor.ts'),
};

/** The help has one line for each of these nouns. */
const GROUPS: Readonly<Record<string, typeof EVERYDAY>> = {
  Locks: {
    who: () => import('./locks/who.ts'),
    take: () => import('./locks/take.ts'),
    renew: () => import('./locks/renew.ts'),
    release: () => import('./locks/release.ts'),
    break: () => import('./locks/break.ts'),
    token: () => import('./locks/token.ts'),
    cooldown: () => import('./locks/cooldown.ts'),
  },
  Work: {
    jobs: () => import('./work/jobs.ts'),
    effects: () => import('./work/effects.ts'),
  },
  Values: {
    get: () => import('./keys/get.ts'),
    put: () => import('./keys/put.ts'),
    del: () => import('./keys/del.ts'),
    watch: () => import('./keys/watch.ts'),
  },
  Guards: {
    guard: () => import('./guards/guard.ts'),
    sql: () => import('./guards/sql.ts'),
    migrate: () => import('./guards/migrate.ts'),
    'seal-keys': () => import('./guards/seal-keys.ts'),
    witness: () => import('./witness/witness.ts'),
    keeper: () => import('./witness/keeper.ts'),
  },
  Servers: {
    serve: () => loadEtcdCommand('serve'),
    api: () => import('./locks/api.ts'),
    user: () => loadEtcdCommand('user'),
    role: () => loadEtcdCommand('role'),
    tenant: () => loadEtcdCommand('tenant'),
  },
  Stores: {
    backup: () => import('./store/backup.ts'),
    restore: () => import('./store/restore.ts'),
    verify: () => import('./store/verify.ts'),
    copy: () => import('./store/copy.ts'),
    adopt: () => import('./store/adopt.ts'),
    advance: () => import('./store/advance.ts'),
  },
  Tools: {
    demo: () => loadEtcdCommand('demo'),
    lab: () => import('./lab.ts'),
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
  const all: typeof EVERYDAY = Object.assign({}, EVERYDAY, ...Object.values(GROUPS));
  const needsAll =
    named === 'completion' || !(Object.hasOwn(all, named) || ['-v', '--version'].includes(named));
  for (const [name, load] of Object.entries(all)) {
    if (needsAll || name === named) program.addCommand((await load()).command);
  }
  return program
    .configureHelp({ ...program.configureHelp(), formatHelp })
    .helpCommand('help [command]', 'show this list, or the options of a command');
}

function formatHelp({ commands }: Commander, help: Help): string {
  const line = (term: string, text: string): string => help.formatItem(term, 8, text, help);
  const everyday = commands.filter((one) => Object.hasOwn(EVERYDAY, one.name()));
  return `Usage: holdfast COMMAND [options]

${DESCRIPTION}

Everyday commands:
${everyday.map((one) => line(one.name(), help.subcommandDescription(one))).join('\n')}

More commands:
${Object.entries(GROUPS)
  .map(([noun, group]) => line(noun, Object.keys(group).join(', ')))
  .join('\n')}

--url or HOLDFAST_URL says where the locks are. --version prints the version.
`;
}
