/** `holdfast restore`: replaces or creates a store by a backup, in a new era. */
import { open } from 'node:fs/promises';
import { pathOf } from '../../engine/directory-url.ts';
import { restore } from '../../engine/file/restore.ts';
import { HoldfastError } from '../../model/errors.ts';
import { Command } from '../command.ts';
import { ERA_OPTION, printResult } from '../options.ts';

export const command = new Command('restore')
  .description(`replace or create a store by a backup, in a new era

  holdfast restore locks.backup ./locks

Replaces the content of the directory. The new era is derived from the clock, so that all new tokens are greater than
those of the former store. For this the clock must be right, and the former store must no longer be in use. If
the clock was ever wrong, or another store took the place of the former one meanwhile (holdfast adopt), pass an
era above every one that was in use as --era-at-least. The era of a token is token / 2^48.`)
  .argument('<file>')
  .argument('<directory>')
  .option(...ERA_OPTION)
  .option('--json', 'print {"records":40,"revision":33,"era":2549}')
  .handle(async ({ file, directory, eraAtLeast, ...values }) => {
    const path = pathOf(directory);
    const backup = await open(file).catch((cause: Error) => {
      throw new HoldfastError('invalid-argument', `cannot read ${file}: ${cause.message}`, {
        cause,
      });
    });
    const done = await restore(backup.createReadStream(), path, { eraAtLeast });
    const { records, revision, era } = done;
    const text = `${directory}: ${records.toLocaleString('en-US')} records, revision ${revision}, era ${era}`;
    printResult(values.json, text, { records, revision, era });
    return 0;
  });
