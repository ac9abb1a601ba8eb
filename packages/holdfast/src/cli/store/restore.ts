/** `holdfast store restore`: replaces or creates a store by a backup. */
import { open } from 'node:fs/promises';
import { HoldfastError } from '../../model/errors.ts';
import { pathOf } from '../../storage/directory-url.ts';
import { Command } from '../command.ts';
import { ABOVE_OPTION } from '../options.ts';
import { printResult } from '../output.ts';
import { restore } from './formats.ts';

export const command = new Command('restore')
  .description(`replace or create a store by a backup

  holdfast store restore locks.backup ./locks

Replaces the content of the directory. Tokens go on from the clock, so that all new ones are greater than
those of the former store. For this the clock must be right, and the former store must no longer be in use. If
it was ahead of the clock, pass its highest token as --above.`)
  .argument('<file>')
  .argument('<directory>')
  .option(...ABOVE_OPTION)
  .option('--json', 'print {"records":40,"revision":22020974584102}')
  .handle(async ({ file, directory, above, ...values }) => {
    const path = pathOf(directory);
    const backup = await open(file).catch((cause: Error) => {
      throw new HoldfastError('invalid-argument', `cannot read ${file}: ${cause.message}`, {
        cause,
      });
    });
    const done = await restore(backup.createReadStream(), path, { above });
    const { records, revision } = done;
    const text = `${directory}: ${records.toLocaleString('en-US')} records, revision ${revision}`;
    printResult(values.json, text, { records, revision });
    return 0;
  });
