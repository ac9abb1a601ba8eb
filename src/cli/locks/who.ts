/** `holdfast who`: shows the holder of a lock, and the clients that wait for it. */
import { claimantName, type Kind } from '../../engine/etcd/find-lines.ts';
import { openToRead } from '../client-options.ts';
import { Command } from '../command.ts';
import { EXIT } from '../exit-codes.ts';
import { URL_OPTION } from '../options.ts';
import { type ListedClaim, readLocksNamed, table, toJson } from './list-locks.ts';

export const command = new Command('who')
  .description(`show the holder of a lock, and those that wait for it

  holdfast who backup

The exit code is ${EXIT.free} if the lock is free.`)
  .argument('<lock>')
  .option('--json', 'print an array of the locks of this name, with "holders" and "waiters"')
  .option(...URL_OPTION)
  .handle(async ({ lock: name, ...values }) => {
    await using hf = await openToRead(values);
    const lines = await readLocksNamed(hf.engine, name);
    if (values.json) console.log(JSON.stringify(lines.map(toJson)));
    else if (lines.length === 0) console.error(`holdfast: "${name}" is free`);
    else {
      const rows = lines.flatMap(({ kind, holders, waiters }) => [
        ...holders.map((claim) => row('holds', kind, claim)),
        ...waiters.map((claim) => row('waits', kind, claim)),
      ]);
      const value = lines.some(({ kind }) => kind === 'election') ? 'VALUE' : '';
      console.log(table([['', 'TOKEN', 'SINCE', 'HOLDER', value], ...rows]));
    }
    return lines.length === 0 ? EXIT.free : 0;
  });

function row(state: string, kind: Kind, claim: ListedClaim): string[] {
  const { heldSinceMs, sinceMs = heldSinceMs } = claim.record;
  const atMs = heldSinceMs ?? sinceMs;
  const since = atMs === undefined ? '' : new Date(atMs).toISOString();
  const value = kind === 'election' ? claim.value : '';
  return [state, String(claim.token), since, claimantName(claim), value];
}
