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
  .description(`Force-release a lock or depose a leader

  holdfast lock break nightly --reason 'job is stuck'
  holdfast lock break build --token 33 --reason 'host lost'   # only this holder

The former holder may keep running for a moment. Only a guard, which checks fencing tokens at the resource, can reliably stop
it. Exits with ${EXIT.free} if the lock isn't held.`)
  .argument('<lock>')
  .requiredOption(
    '--reason <text>',
    "Explanation to include in the former holder's error (required)",
  )
  .option(
    '--token <n>',
    'Only break the lock if its holder has this fencing token (see holdfast lock who)',
  )
  .option('--json', 'Output the former holders as JSON')
  .option(...URL_OPTION)
  .handle(async ({ lock: name, reason, token, ...values }) => {
    if (!reason) throw invalidArgument("The reason can't be empty. Pass one with --reason TEXT.");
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
    const holder = token === undefined ? 'no holder' : `no holder with token ${token}`;
    printMessage(`holdfast: "${name}" has ${holder}.`);
    return EXIT.free;
  });
