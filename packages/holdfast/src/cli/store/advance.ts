import { urlOf } from '../client-options.ts';
import { Command } from '../command.ts';
import { ABOVE_OPTION, URL_OPTION } from '../options.ts';
import { printResult } from '../output.ts';
import { beginEpoch } from './begin-epoch.ts';

export const command = new Command('advance')
  .description(`Advance fencing tokens after a restore so that guards accept new locks

  holdfast store advance --url etcd://10.0.0.1:2379
  holdfast store advance --above 22020974584102

Restoring etcd or rolling back to a disk snapshot also rolls back the fencing tokens, so guards reject new locks as
stale. This command moves the tokens forward. It also revokes all current locks, so their holders have to acquire them
again.

The next token is calculated from the current time, so this machine's clock must be correct. If a guard still rejects
new locks, run the command again and set --above to the higher token in the guard's error message.`)
  .option(...ABOVE_OPTION)
  .option('--json', 'Output JSON, such as {"above":22020974584102}')
  .option(...URL_OPTION)
  .handle(async (values) => {
    const above = await beginEpoch(urlOf(values), { above: values.above });
    printResult(values.json, `New tokens are above ${above}.`, { above });
    return 0;
  });
