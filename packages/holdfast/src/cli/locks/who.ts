/** `holdfast lock who`: shows who holds a lock and who's waiting for it. */

import type { LockRequest } from '../../backend/contract.ts';
import { displayToken, requesterName } from '../../client/report/describe-queue.ts';
import { Command } from '../command.ts';
import { EXIT } from '../exit-codes.ts';
import { URL_OPTION } from '../options.ts';
import { print, printMessage } from '../output.ts';
import { readLocksNamed, table, toJson } from './list-locks.ts';
import { searchLocks } from './search.ts';

export const command = new Command('who')
  .description(`Show who holds a lock and who's waiting for it

  holdfast lock who backup

Exits with ${EXIT.free} if the lock isn't held.`)
  .argument('<lock>')
  .option(
    '--json',
    'Output a JSON array of the locks with this name, including "holders" and "waiters"',
  )
  .option(...URL_OPTION)
  .handle(async ({ lock: name, ...values }) => {
    const { queues, place } = await searchLocks(values, (locks) => readLocksNamed(locks, name));
    if (values.json) print(JSON.stringify(queues.map(toJson)));
    else if (queues.length === 0) printMessage(`holdfast: "${name}" is free in ${place}.`);
    else {
      const rows = queues.flatMap(({ holders, waiters }) => [
        ...holders.map((lockRequest) => row('holds', lockRequest)),
        ...waiters.map((lockRequest) => row('waits', lockRequest)),
      ]);
      const value = rows.some((cells) => cells.at(-1)) ? 'VALUE' : '';
      print(table([['', 'TOKEN', 'SINCE', 'HOLDER', value], ...rows]));
    }
    return queues.length === 0 ? EXIT.free : 0;
  });

function row(state: string, lockRequest: LockRequest): string[] {
  const atMs = lockRequest.heldSinceMs ?? lockRequest.sinceMs;
  const since = atMs === undefined ? '' : new Date(atMs).toISOString();
  const transaction = lockRequest.token === 0 ? ` (transaction, ${lockRequest.session})` : '';
  return [
    state,
    displayToken(lockRequest),
    since,
    requesterName(lockRequest) + transaction,
    lockRequest.value ?? '',
  ];
}
