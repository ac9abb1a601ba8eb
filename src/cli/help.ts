/** `holdfast help`: lists the commands, or shows the help of one. */
import { invalidArgument } from '../model/errors.ts';
import type { Command, Commands } from './command.ts';
import { suggest } from './suggestion.ts';

/** The sections of the command list. Commands that are not named here come last. */
const GROUPS: Readonly<Record<string, readonly string[]>> = {
  'Run commands': ['run', 'lead', 'cooldown', 'cron'],
  'Locks by hand': ['ls', 'who', 'take', 'renew', 'release', 'break', 'token'],
  Values: ['get', 'put', 'del', 'watch'],
  'Refuse stale writers': ['guard', 'agent-hook', 'seal-keys', 'witness'],
  Server: ['serve', 'user', 'role', 'tenant'],
  Stores: ['backup', 'restore', 'verify', 'copy', 'adopt', 'era'],
};
const OTHERS = 'Help';

const INTRODUCTION = `holdfast: lets one process at a time do something, and refuses late writes of the others

  holdfast run nightly -- ./job.sh          runs the script while holding the lock "nightly"
  holdfast who nightly                      shows its holder
  holdfast help run                         shows the options of a command, with examples
`;

export const command: Command = {
  about: 'show this list, or the options of a command',
  usage: `holdfast help: list the commands, or show the options of some

  holdfast help
  holdfast help run take`,
  async run(names, commands = {}) {
    const usages = await Promise.all(names.map((name) => usageOf(name, commands)));
    console.log(usages.join('\n\n') || (await list(commands)));
    return 0;
  },
};

async function usageOf(name: string, commands: Commands): Promise<string> {
  if (Object.hasOwn(commands, name)) return (await commands[name]!()).command.usage;
  const hint = suggest(name, Object.keys(commands));
  throw invalidArgument(`there is no command "${name}"${hint}`);
}

async function list(commands: Commands): Promise<string> {
  const grouped = Object.values(GROUPS).flat();
  const others = Object.keys(commands).filter((name) => !grouped.includes(name));
  const parts = [INTRODUCTION];
  for (const [title, names] of Object.entries({ ...GROUPS, [OTHERS]: others })) {
    parts.push(`${title}:`);
    for (const name of names) {
      const { about } = (await commands[name]!()).command;
      if (about) parts.push(`  ${name.padEnd(12)}${about}`);
    }
    parts.push('');
  }
  return parts.join('\n').trimEnd();
}
