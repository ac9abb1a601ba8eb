/** `holdfast lock release`: releases a lock from `holdfast lock take`. */
import { HoldfastError } from '../../model/errors.ts';
import { openClient } from '../client-options.ts';
import { Command } from '../command.ts';
import { EXIT } from '../exit-codes.ts';
import { URL_OPTION } from '../options.ts';
import { print } from '../output.ts';
import { OWNER_OPTION, parseOwnedLock } from './owned-lock.ts';

export const command = new Command('release')
  .description(`Release a lock acquired with holdfast lock take

  holdfast lock release "$grant"   # the output of holdfast lock take
  holdfast lock release deploy --owner build-81

Exits with ${EXIT.lost} if the owner no longer holds the lock. To release someone else's lock, use holdfast lock break.`)
  .argument('<lock>')
  .option(...OWNER_OPTION)
  .option('--json', 'Output the lock and its owner as JSON')
  .option(...URL_OPTION)
  .handle(async ({ lock, ...values }) => {
    const { name, owner } = parseOwnedLock(lock, values.owner);
    await using locks = await openClient(values);
    if (!(await locks.ownedLocks.release(name, { owner }))) {
      const text = `"${owner}" doesn't hold the lock "${name}". It may have expired or already been released.`;
      throw new HoldfastError('lock-lost', text);
    }
    if (values.json) print(JSON.stringify({ lock: name, owner }));
    return 0;
  });
