/** `holdfast lead`: runs a command and keeps IP addresses while leading an election. */

import type { Leadership } from '../../client/primitives/election.ts';
import { invalidArgument } from '../../model/errors.ts';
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
  .description(`run a command while being the leader, again after each loss

  holdfast lead gateway -- ./serve-gateway.sh
  holdfast lead gateway --ttl 6s --address '10.0.0.1/24 dev eth0'         for a pair of routers

All machines need the same server in --url or HOLDFAST_URL. With kubernetes://NAMESPACE, the election is a Lease.

Waits until it is the leader, then runs the command. If the leadership is lost, the command is ended as with holdfast run, and
started again in the next term. When the command ends by itself, holdfast ends with its exit code.`)
  .argument('<election>')
  .takesProgram('<election> -- <command...>')
  .option(
    '--address <address>',
    'an IP address that only the leader has; can be repeated. The command is then optional (Linux, root)',
    repeated,
  )
  .option('--value <text>', 'what other processes see when they ask for the leader')
  .option(...TTL_OPTION)
  .option(...URL_OPTION)
  .handle(async ({ election: name, program, address = [], value, ...values }) => {
    const isAddressOnly = program.length === 0;
    if (isAddressOnly && address.length === 0) {
      throw invalidArgument('name the command after "--": holdfast lead ELECTION -- COMMAND');
    }
    const addresses = address.map(parseVirtualAddress);
    using runner = new CommandRunner(program);
    let hasEnded = false;
    const callback = async (leadership: Leadership): Promise<void> => {
      const run = () => (isAddressOnly ? runner.wait(leadership) : runner.run(leadership));
      hasEnded = await runWithAddresses(leadership, addresses, run);
      if (hasEnded) return;
      runner.clear();
      // The command is told to end before the deadline, so the leadership may still be held.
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
      if (runner.exitCode === undefined) throw error;
    }
    return runner.exitCode!;
  });
