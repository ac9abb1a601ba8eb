/** `holdfast store restore`: creates or replaces a store from a backup. */
import { open } from 'node:fs/promises';
import { HoldfastError } from '../../model/errors.ts';
import { pathOf } from '../../storage/directory-url.ts';
import { Command } from '../command.ts';
import { ABOVE_OPTION } from '../options.ts';
import { printResult } from '../output.ts';
import { restore } from './formats.ts';

export const command = new Command('restore')
  .description(`Create or replace a store from a backup

  holdfast store restore locks.backup ./locks

Replaces the directory's contents. New fencing tokens are based on this machine's clock, which makes them higher than any that
the old store issued. That only works if the clock is correct and the old store is no longer in use. If the old store's tokens
were ahead of the clock, pass its highest token with --above.`)
  .argument('<file>')
  .argument('<directory>')
  .option(...ABOVE_OPTION)
  .option('--json', 'Output JSON, such as {"records":40,"revision":22020974584102}')
  .handle(async ({ file, directory, above, ...values }) => {
    const path = pathOf(directory);
    const backup = await open(file).catch((cause: Error) => {
      throw new HoldfastError('invalid-argument', `Couldn't read ${file}: ${cause.message}`, {
        cause,
      });
    });
    const done = await restore(backup.createReadStream(), path, { above });
    const { records, revision } = done;
    const text = `${directory}: ${records.toLocaleString('en-US')} records, revision ${revision}`;
    printResult(values.json, text, { records, revision });
    return 0;
  });
