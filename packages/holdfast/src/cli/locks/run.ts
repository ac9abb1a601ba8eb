/** `holdfast run`: runs a command while holding a lock. */

import type { Grant } from '../../client/grant.ts';
import { invalidArgument } from '../../model/errors.ts';
import { exportUrlToChildren, openToLock, TTL_OPTION } from '../client-options.ts';
import { EXIT } from '../exit-codes.ts';
import { printMessage } from '../output.ts';
import { acquire, lockCommand } from './acquire.ts';
import { CommandRunner } from './command-runner.ts';

export const command = lockCommand('run')
  .description(`run a command while holding a lock

  holdfast run nightly -- ./job.sh
  holdfast run --try import -- npm run import           do nothing if it is running already
  holdfast run --permits 2 build -- make                at most two at once

The command finds the lock in HOLDFAST_LOCK, its token in HOLDFAST_TOKEN, the text for guards in HOLDFAST_GRANT, and in
HOLDFAST_DEADLINE the time, in seconds since 1970, until which it may work if the lock is not renewed. If the lock is lost,
the command gets SIGTERM, and SIGKILL before another process can get the lock. Processes that it leaves in the background are
killed when it ends. The exit code is that of the command; docs/reference/run.md lists the others.

With --url kubernetes://NAMESPACE, the lock is a Lease.`)
  .takesProgram('<lock> -- <command...>')
  .option(...TTL_OPTION)
  .handle(async ({ lock: name, program, ...values }) => {
    if (program.length === 0) {
      throw invalidArgument('name the command after "--": holdfast run LOCK -- COMMAND');
    }
    using runner = new CommandRunner(program);
    try {
      await using locks = await openToLock(values, { backend: { signal: runner.stopping } });
      exportUrlToChildren(values);
      // On a very busy machine, the lock may be lost before the command has started.
      while (runner.exitCode === undefined) {
        const grant = await acquire(locks, name, values, runner.stopping);
        if (!grant) return EXIT.notAcquired;
        const hasEnded = await runner.run(grant);
        if (!hasEnded && runner.exitCode === EXIT.lost) reportLoss(grant);
        await grant.release();
      }
    } catch (error) {
      // If the command has run, its exit code counts. A release that fails is repeated by the session.
      if (runner.exitCode === undefined) throw error;
    }
    return runner.exitCode!;
  });

/** The command is ended before the deadline, so the grant may still be held. */
function reportLoss({ name, held, signal }: Grant): void {
  const why = held ? `"${name}" was not renewed in time` : (signal.reason as Error).message;
  printMessage(`holdfast: the command was ended, because its lock was lost: ${why}`);
}
