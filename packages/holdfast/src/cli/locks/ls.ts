import {
  displayName,
  displayToken,
  kindOf,
  requesterName,
} from '../../client/report/describe-queue.ts';
import { Command } from '../command.ts';
import { URL_OPTION } from '../options.ts';
import { print, printMessage } from '../output.ts';
import { readLocks, readUnlisted, table, toJson } from './list-locks.ts';
import { searchLocks } from './search.ts';

export const command = new Command('ls')
  .description(`List the locks that are currently held

  holdfast ls
  holdfast ls orders/ --json`)
  .argument('[prefix]')
  .option('--json', 'Output JSON, such as [{"name":"a","kind":"lock","holders":[…],"waiters":[]}]')
  .option(...URL_OPTION)
  .handle(async ({ prefix = '', ...values }) => {
    const unlisted: string[] = [];
    const { queues, place } = await searchLocks(values, async (locks) => {
      unlisted.push(...(await readUnlisted(locks)));
      return await readLocks(locks, prefix);
    });
    if (values.json) print(JSON.stringify(queues.map(toJson)));
    else if (queues.length > 0) {
      const rows = queues.map((queue) => [
        displayName(queue.name),
        kindOf(queue),
        queue.holders.map(displayToken).join(' ') || '-',
        queue.holders.map(requesterName).join(', ') || 'none',
        String(queue.waiters.length),
      ]);
      print(table([['NAME', 'KIND', 'TOKEN', 'HOLDER', 'WAITING'], ...rows]));
    } else if (unlisted.length === 0)
      printMessage(`holdfast: No matching locks are held in ${place}.`);
    for (const text of unlisted) printMessage(`holdfast: This list is incomplete: ${text}.`);
    return 0;
  });
