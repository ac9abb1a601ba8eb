/** `holdfast lock renew`: extends a lock from `holdfast lock take`. */
import { openClient } from '../client-options.ts';
import { Command } from '../command.ts';
import { EXIT } from '../exit-codes.ts';
import { URL_OPTION } from '../options.ts';
import { print } from '../output.ts';
import { OWNER_OPTION, parseOwnedLock } from './owned-lock.ts';

export const command = new Command('renew')
  .description(`Extend a lock acquired with holdfast lock take

  holdfast lock renew "$grant" --ttl 10m   # $grant is the output of holdfast lock take
  holdfast lock renew deploy --owner build-81 --ttl 1h

Exits with ${EXIT.lost} if the owner no longer holds the lock.`)
  .argument('<lock>')
  .requiredOption('--ttl <duration>', 'Make the lock expire this long from now (required)')
  .option(...OWNER_OPTION)
  .option('--json', 'Output the lock, its owner, and its fencing token as JSON')
  .option(...URL_OPTION)
  .handle(async ({ lock, ttl, ...values }) => {
    const { name, owner } = parseOwnedLock(lock, values.owner);
    await using locks = await openClient(values);
    const [grant] = await locks.ownedLocks.renew(name, { owner, ttl });
    if (values.json) print(JSON.stringify({ lock: name, owner, token: grant!.token }));
    return 0;
  });
