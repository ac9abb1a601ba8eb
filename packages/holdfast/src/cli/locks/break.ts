import type { LockRequest } from '../../backend/contract.ts';
import { breakHold } from '../../client/break-hold.ts';
import { withLimits } from '../../client/limits.ts';
import { invalidArgument } from '../../model/errors.ts';
import { openToRead } from '../client-options.ts';
import { Command } from '../command.ts';
import { EXIT } from '../exit-codes.ts';
import { URL_OPTION } from '../options.ts';
import { print, printMessage } from '../output.ts';
import { LIMIT } from '../requests.ts';
import { lockRequestJson, readLocksNamed } from './list-locks.ts';

export const command = new Command('break')
  .description(`take a lock or a leadership from its holder

  holdfast lock break nightly --reason 'the job hangs'
  holdfast lock break build --token 33 --reason 'host lost'  only this one of several holders

The former holder may work for a moment longer. Only a guard at the resource stops it for certain. If the lock is free, the exit
code is ${EXIT.free}.`)
  .argument('<lock>')
  .requiredOption('--reason <text>', 'the former holder gets it with its error (required)')
  .option('--token <n>', 'only if the holder has this token; see holdfast lock who')
  .option('--json', 'print the former holders')
  .option(...URL_OPTION)
  .handle(async ({ lock: name, reason, token, ...values }) => {
    if (!reason) throw invalidArgument('give the reason with --reason TEXT');
    await using locks = await openToRead(values);
    const broken: LockRequest[] = [];
    for (const queue of await readLocksNamed(locks, name)) {
      for (const lockRequest of queue.holders) {
        if (token !== undefined && String(lockRequest.token) !== token) continue;
        const hold = { ...lockRequest, name: queue.name, reason };
        const isBroken = await withLimits(locks.context, LIMIT, (signal) =>
          breakHold(locks.context, hold, signal),
        );
        if (isBroken) broken.push(lockRequest);
      }
    }
    if (values.json) print(JSON.stringify(broken.map(lockRequestJson)));
    if (broken.length > 0) return 0;
    const holder = token === undefined ? 'no holder' : `no holder with the token ${token}`;
    printMessage(`holdfast: "${name}" has ${holder}`);
    return EXIT.free;
  });
