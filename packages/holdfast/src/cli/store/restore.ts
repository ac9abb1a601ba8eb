/** `holdfast store restore`: creates or replaces a store from a backup. */
import { open } from 'node:fs/promises';
import { restore } from '../../backend/directory/maintenance.ts';
import { HoldfastError } from '../../model/errors.ts';
import { pathOf } from '../../storage/directory-url.ts';
import { Command } from '../command.ts';
import { ABOVE_OPTION } from '../options.ts';
import { printResult } from '../output.ts';

export const command = new Command('restore')
  .description(`Create or replace a store from a backup

  holdfast store restore locks.backup ./locks

This command replaces the directory's contents. Before you run it, make sure that the old store is no longer in use.

The old store may have issued more fencing tokens after the backup was made. To skip past them, the restored store
calculates its first token from the current time, so this machine's clock must be correct.

The clock-based tokens can still be too low, for example if the old store once ran with its clock set in the future. In
that case, pass the old store's highest token with --above. If you only find out later, from stale-token errors, run
holdfast store advance.`)
  .argument('<file>')
  .argument('<directory>')
  .option(...ABOVE_OPTION)
  .option('--json', 'Output JSON, such as {"records":40,"lastToken":22020974584102}')
  .handle(async ({ file, directory, above, ...values }) => {
    const path = pathOf(directory);
    const backup = await open(file).catch((cause: Error) => {
      throw new HoldfastError('invalid-argument', `Couldn't read ${file}: ${cause.message}`, {
        cause,
      });
    });
    const done = await restore(backup.createReadStream(), path, { above });
    const { records, lastToken } = done;
    const text = `${directory}: ${records.toLocaleString('en-US')} records, last token ${lastToken}`;
    printResult(values.json, text, { records, lastToken });
    return 0;
  });
