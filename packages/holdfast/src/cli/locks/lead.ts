/**
 * `holdfast lead`: runs a command and holds virtual IP addresses while this process is the leader.
 */

import type { Leadership } from '../../client/primitives/election.ts';
import { errorMessage, invalidArgument } from '../../model/errors.ts';
import { NonRetryableError } from '../../model/non-retryable.ts';
import {
  exportUrlToChildren,
  openToLock,
  TTL_OPTION,
  WAIT_FOREVER,
  warnIfLocal,
} from '../client-options.ts';
import { Command } from '../command.ts';
import { repeated, URL_OPTION } from '../options.ts';
import { ensureNotOwnLock } from './acquire.ts';
import { CommandRunner } from './command-runner.ts';
import { parseVirtualAddress, runWithAddresses } from './virtual-address.ts';

export const command = new Command('lead')
  .description(`Run a command only while this process is the elected leader

  holdfast lead gateway -- ./serve-gateway.sh
  holdfast lead gateway --ttl 6s --address '10.0.0.1/24 dev eth0'   # router failover

Waits to become the leader, then runs the command. If this process loses leadership, the command is terminated, as with
holdfast run. The command starts again when this process is reelected. If the command exits on its own, holdfast exits
with the same code.

Point --url or HOLDFAST_URL at the same server on every machine. With kubernetes://NAMESPACE, the election uses a Kubernetes Lease.`)
  .argument('<election>')
  .takesProgram('<election> -- <command...>')
  .option(
    '--address <address>',
    'Assign this IP address to the leader, with or without a command (repeatable, requires root on Linux)',
    repeated,
  )
  .option('--value <text>', 'Value that other processes see when they look up the leader')
  .option(...TTL_OPTION)
  .option(...URL_OPTION)
  .handle(async ({ election: name, program, address = [], value, ...values }) => {
    const isAddressOnly = program.length === 0;
    if (isAddressOnly && address.length === 0) {
      throw invalidArgument(
        'Missing the command. Put it after "--", as in holdfast lead ELECTION -- COMMAND.',
      );
    }
    const addresses = address.map(parseVirtualAddress);
    using runner = new CommandRunner(program);
    let hasEnded = false;
    const callback = async (leadership: Leadership): Promise<void> => {
      const run = () => (isAddressOnly ? runner.wait(leadership) : runner.run(leadership));
      hasEnded = await runWithAddresses(leadership, addresses, run).catch((cause) => {
        // This machine can't assign the addresses, so exit and leave the election to the others.
        throw new NonRetryableError(errorMessage(cause), { cause });
      });
      if (hasEnded) return;
      runner.clear();
      // Step down explicitly, because the command is terminated before the leadership expires.
      await leadership.release();
    };
    const signal = runner.stopping;
    try {
      await using locks = await openToLock(values, {
        backend: { signal },
        waitTimeout: WAIT_FOREVER,
      });
      exportUrlToChildren(values);
      warnIfLocal(values);
      await ensureNotOwnLock(locks, name);
      while (!hasEnded && !signal.aborted)
        await locks.election(name).lead(callback, { value, signal });
    } catch (error) {
      if (runner.exitCode === undefined)
        throw error instanceof NonRetryableError ? error.cause : error;
    }
    return runner.exitCode!;
  });
