/** `holdfast run`: runs a command while holding a lock. */

import type { Grant } from '../../client/grant.ts';
import { invalidArgument } from '../../model/errors.ts';
import { exportUrlToChildren, openToLock, TTL_OPTION } from '../client-options.ts';
import { EXIT } from '../exit-codes.ts';
import { printMessage } from '../output.ts';
import { acquire, lockCommand } from './acquire.ts';
import { CommandRunner } from './command-runner.ts';

export const command = lockCommand('run')
  .description(`Run a command while holding a lock

  holdfast run nightly -- ./job.sh
  holdfast run --try import -- npm run import   # skip if it's already running
  holdfast run --permits 2 build -- make        # at most two at once

Your command gets these environment variables:

  HOLDFAST_LOCK       Name of the lock
  HOLDFAST_TOKEN      Fencing token
  HOLDFAST_GRANT      Lock and token as one string that guards accept
  HOLDFAST_DEADLINE   When to stop if the lock isn't renewed (Unix time in seconds)

If the lock is lost, your command gets SIGTERM, and then SIGKILL before another process can acquire the lock. Any background
processes that your command leaves behind are killed when it exits.

Exits with your command's exit code. For Holdfast's own exit codes, see docs/guides/command-line.md.

With --url kubernetes://NAMESPACE, the lock is a Kubernetes Lease.`)
  .takesProgram('<lock> -- <command...>')
  .option(...TTL_OPTION)
  .handle(async ({ lock: name, program, ...values }) => {
    if (program.length === 0) {
      throw invalidArgument(
        'Missing the command. Put it after "--", as in holdfast run LOCK -- COMMAND.',
      );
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
      // Once the command has run, its exit code takes priority. The session retries a failed
      // release.
      if (runner.exitCode === undefined) throw error;
    }
    return runner.exitCode!;
  });

/** Explains why the command was terminated. That can happen just before the lock really expires. */
function reportLoss({ name, held, signal }: Grant): void {
  const why = held ? `"${name}" wasn't renewed in time.` : (signal.reason as Error).message;
  printMessage(`holdfast: The command was terminated because its lock was lost: ${why}`);
}
