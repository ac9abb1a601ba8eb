import { urlOf } from '../client-options.ts';
import { Command } from '../command.ts';
import { ABOVE_OPTION, URL_OPTION } from '../options.ts';
import { printResult } from '../output.ts';
import { beginEpoch } from './begin-epoch.ts';

export const command = new Command('advance')
  .description(`raise the tokens after a restore, so that guards accept new grants

  holdfast store advance --url etcd://10.0.0.1:2379
  holdfast store advance --above 22020974584102

Run it after etcd was restored, or a snapshot of a disk was put back. Tokens go on from the clock of this machine,
which must be right. If a guard still refuses new grants, pass its mark as --above. All locks end, and their
holders acquire them again.`)
  .option(...ABOVE_OPTION)
  .option('--json', 'print {"above":22020974584102}')
  .option(...URL_OPTION)
  .handle(async (values) => {
    const above = await beginEpoch(urlOf(values), { above: values.above });
    printResult(values.json, `new tokens are above ${above}`, { above });
    return 0;
  });
