import { claimantName } from '../../engine/etcd/find-lines.ts';
import { openToRead } from '../client-options.ts';
import { Command } from '../command.ts';
import { URL_OPTION } from '../options.ts';
import { readLocks, table, toJson } from './list-locks.ts';

export const command = new Command('ls')
  .description(`list the locks that are held

  holdfast ls
  holdfast ls orders/ --json`)
  .argument('[prefix]')
  .option('--json', 'print an array: [{"name":"a","kind":"lock","holders":[…],"waiters":[]}]')
  .option(...URL_OPTION)
  .handle(async ({ prefix = '', ...values }) => {
    await using hf = await openToRead(values);
    const lines = await readLocks(hf.engine, prefix);
    if (values.json) console.log(JSON.stringify(lines.map(toJson)));
    else if (lines.length > 0) {
      const rows = lines.map(({ name, kind, holders, waiters }) => [
        name,
        kind,
        holders.map(({ token }) => token).join(' '),
        holders.map(claimantName).join(', '),
        String(waiters.length),
      ]);
      console.log(table([['NAME', 'KIND', 'TOKEN', 'HOLDER', 'WAITING'], ...rows]));
    }
    return 0;
  });
