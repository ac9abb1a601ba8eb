/** `holdfast lock take`: acquires a lock that outlives this process. */
import { randomBytes } from 'node:crypto';
import { hostname, userInfo } from 'node:os';
import { formatGrant } from '../../model/grant.ts';
import { openClient } from '../client-options.ts';
import { Command } from '../command.ts';
import { EXIT } from '../exit-codes.ts';
import { URL_OPTION } from '../options.ts';
import { tryPrint } from '../output.ts';
import { exitBySignal, waitForStopSignal } from '../signals.ts';
import { acquireWith, TRY_OPTION, WAIT_OPTION } from './acquire.ts';

export const command = new Command('take')
  .description(`Acquire a lock that stays held until you release it or it expires

  grant=$(holdfast lock take deploy)
  holdfast lock renew "$grant" --ttl 10m
  holdfast lock release "$grant"

  holdfast lock take deploy --owner build-81   # or choose the owner ID yourself
  holdfast lock release deploy --owner build-81

Prints the grant, a string with the lock's name, owner, and fencing token that you can pass to a guard. Anyone who knows the
owner ID can renew or release the lock, either with these commands or with locks.ownedLocks.`)
  .argument('<lock>')
  .option('--owner <id>', 'Owner of the lock, such as a build ID (default: a new unique ID)')
  .option('--ttl <duration>', 'Time until the lock expires unless you renew it', '10m')
  .option(...TRY_OPTION)
  .option(...WAIT_OPTION)
  .option(...URL_OPTION)
  .handle(async ({ lock: name, ttl, owner = uniqueOwner(), ...values }) => {
    await using locks = await openClient(values, { holder: userName() });
    // A signal aborts the wait. If the process just exited, the lock request would stay in the queue until its session ends.
    const stopping = new AbortController();
    const ending = waitForStopSignal().finally(() => stopping.abort());
    try {
      const grants = await acquireWith(locks, name, values, (waitTimeout) =>
        locks.ownedLocks.acquire(name, { owner, ttl, waitTimeout, signal: stopping.signal }),
      );
      if (!grants) return EXIT.notAcquired;
      if (await tryPrint(formatGrant(grants[0]!))) return 0;
      // Printing the grant failed, so release the lock here. The calling script never will.
      await locks.ownedLocks.release(name, { owner });
      return EXIT.unavailable;
    } catch (error) {
      if (!stopping.signal.aborted) throw error;
      return exitBySignal(await ending);
    }
  });

/**
 * The random suffix keeps a script whose lock has expired from releasing a newer lock that the same
 * user holds.
 */
function uniqueOwner(): string {
  return `${userName()}/${randomBytes(6).toString('hex')}`;
}

function userName(): string {
  try {
    return `${userInfo().username}@${hostname()}`;
  } catch {
    // In a container, the user may have a numeric ID but no name.
    return `${process.getuid?.()}@${hostname()}`;
  }
}
