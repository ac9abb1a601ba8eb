/** `holdfast lead`: runs a command and keeps IP addresses while leading an election. */
import { parseArgs } from 'node:util';
import type { Leadership } from '../../recipes/election.ts';
import {
  CLIENT_OPTIONS,
  CLIENT_USAGE,
  exportUrlToChildren,
  openClient,
  singleArgument,
  splitCommand,
  WAIT_FOREVER,
  warnIfLocal,
} from '../client-options.ts';
import type { Command } from '../command.ts';
import { refuseOwnLock } from './acquire.ts';
import { CommandRunner } from './command-runner.ts';
import { parseVirtualAddress, runWithAddresses } from './virtual-address.ts';

const SHORT_USAGE = 'holdfast lead ELECTION -- COMMAND';

const USAGE = `holdfast lead: run a command on one machine of several, and on another one when that fails

  holdfast lead gateway -- ./serve-gateway.sh
  holdfast lead gateway --ttl 6s --address '10.0.0.1/24 dev eth0'         for a pair of routers

  --address ADDRESS an IP address that only the leader has; may be repeated. The command is then optional (Linux, root)
  --value TEXT      what other processes see when they ask for the leader, such as an address
${CLIENT_USAGE}

All machines need the same server in --url or HOLDFAST_URL.

Waits until it is the leader, then runs the command. If the leadership is lost, the command is ended as with holdfast run, and
started again in the next term. When the command ends by itself, holdfast ends with its exit code.`;

const OPTIONS = {
  ...CLIENT_OPTIONS,
  value: { type: 'string' },
  address: { type: 'string', multiple: true, default: [] as string[] },
} as const;

export const command: Command = {
  about: 'run a command while being the leader, again after each loss',
  usage: USAGE,
  async run(args) {
    const isAddressOnly = !args.includes('--') && args.some((one) => one.startsWith('--address'));
    const [own, program] = isAddressOnly ? [args, []] : splitCommand(args, SHORT_USAGE);
    const { values, positionals } = parseArgs({
      args: own,
      options: OPTIONS,
      allowPositionals: true,
    });
    const name = singleArgument(positionals, SHORT_USAGE);
    const addresses = values.address.map(parseVirtualAddress);
    using runner = new CommandRunner(program);
    const { value } = values;
    let hasEnded = false;
    const work = async (leadership: Leadership): Promise<void> => {
      const run = () => (isAddressOnly ? runner.wait(leadership) : runner.run(leadership));
      hasEnded = await runWithAddresses(leadership, addresses, run);
      if (hasEnded) return;
      runner.clear();
      // The command is told to end before the deadline, so the leadership may still be held.
      // If the release fails, the claim ends with its session.
      await leadership.release().catch(() => {});
    };
    const signal = runner.stopping;
    try {
      await using hf = await openClient(values, { engine: { signal }, wait: WAIT_FOREVER });
      exportUrlToChildren(values);
      warnIfLocal(values);
      await refuseOwnLock(hf, name);
      while (!hasEnded && !signal.aborted) await hf.election(name).lead(work, { value, signal });
    } catch (error) {
      if (runner.exitCode === undefined) throw error;
    }
    return runner.exitCode!;
  },
};
