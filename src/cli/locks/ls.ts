/** `holdfast ls`: lists the locks that are held. */
import { parseArgs } from 'node:util';
import { invalidArgument } from '../../model/errors.ts';
import { claimantName } from '../../recipes/line/find-lines.ts';
import { openToRead, URL_OPTION, URL_USAGE } from '../client-options.ts';
import type { Command } from '../command.ts';
import { readLocks, table, toJson, tokenOf } from './list-locks.ts';

export const command: Command = {
  about: 'list the locks that are held',
  usage: `holdfast ls: list locks, elections, semaphores and groups with their holders

  holdfast ls
  holdfast ls orders/ --json

  --json            print an array: [{"name":"a","kind":"lock","holders":[…],"waiters":[]}]
${URL_USAGE}`,
  async run(args) {
    const options = { ...URL_OPTION, json: { type: 'boolean' } } as const;
    const { values, positionals } = parseArgs({ args: [...args], options, allowPositionals: true });
    const [prefix = '', ...more] = positionals;
    if (more.length > 0) {
      throw invalidArgument('expected at most one prefix: holdfast ls [PREFIX]');
    }
    await using hf = await openToRead(values);
    const lines = await readLocks(hf.engine, prefix);
    if (values.json) console.log(JSON.stringify(lines.map(toJson)));
    else if (lines.length > 0) {
      const rows = lines.map(({ name, kind, holders, waiters }) => [
        name,
        kind,
        holders.map(tokenOf).join(' '),
        holders.map(claimantName).join(', '),
        String(waiters.length),
      ]);
      console.log(table([['NAME', 'KIND', 'TOKEN', 'HOLDER', 'WAITING'], ...rows]));
    }
    return 0;
  },
};
