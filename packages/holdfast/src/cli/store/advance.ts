import { urlOf } from '../client-options.ts';
import { Command } from '../command.ts';
import { ABOVE_OPTION, URL_OPTION } from '../options.ts';
import { printResult } from '../output.ts';
import { beginEpoch } from './begin-epoch.ts';

export const command = new Command('advance')
  .description(`Advance fencing tokens after a restore so that guards accept new locks

  holdfast store advance --url etcd://10.0.0.1:2379
  holdfast store advance --above 22020974584102

Run this after you restore etcd or roll back a disk snapshot. All current locks are lost, so their holders have to acquire them
again.

New tokens are based on this machine's clock, so the clock must be correct. If a guard still rejects new locks, pass the highest
token that it has seen with --above.`)
  .option(...ABOVE_OPTION)
  .option('--json', 'Output JSON, such as {"above":22020974584102}')
  .option(...URL_OPTION)
  .handle(async (values) => {
    const above = await beginEpoch(urlOf(values), { above: values.above });
    printResult(values.json, `New tokens are above ${above}.`, { above });
    return 0;
  });
