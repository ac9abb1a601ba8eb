/** `holdfast lock renew`: extends a lock from `holdfast lock take`. */
import { openClient } from '../client-options.ts';
import { Command } from '../command.ts';
import { EXIT } from '../exit-codes.ts';
import { URL_OPTION } from '../options.ts';
import { print } from '../output.ts';
import { OWNER_OPTION, parseOwnedLock } from './owned-lock.ts';

export const command = new Command('renew')
  .description(`extend a lock from holdfast lock take

  holdfast lock renew "$grant" --ttl 10m                     $grant is what holdfast lock take printed
  holdfast lock renew deploy --owner build-81 --ttl 1h

The exit code is ${EXIT.lost} if the owner no longer holds the lock.`)
  .argument('<lock>')
  .requiredOption('--ttl <duration>', 'how long from now until the lock expires')
  .option(...OWNER_OPTION)
  .option('--json', 'print the lock, its owner, and its token')
  .option(...URL_OPTION)
  .handle(async ({ lock, ttl, ...values }) => {
    const { name, owner } = parseOwnedLock(lock, values.owner);
    await using locks = await openClient(values);
    const [grant] = await locks.ownedLocks.renew(name, { owner, ttl });
    if (values.json) print(JSON.stringify({ lock: name, owner, token: grant!.token }));
    return 0;
  });
