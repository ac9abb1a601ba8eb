/** `holdfast restore`: replaces or creates a store by a backup, in a new era. */
import { open } from 'node:fs/promises';
import { parseArgs } from 'node:util';
import { pathOf } from '../../engine/directory-url.ts';
import { restore } from '../../engine/file/restore.ts';
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import { type Command, eraOption, printResult } from '../command.ts';

export const command: Command = {
  about: 'replace or create a store by a backup, in a new era',
  usage: `holdfast restore: replace or create a store by a backup

  holdfast restore locks.backup ./locks

  --era-at-least N  the first era to use; see below
  --json            print {"records":40,"revision":33,"era":2549}

Replaces the content of DIR. The new era is derived from the clock, so that all new tokens are greater than
those of the former store. For this the clock must be right, and the former store must no longer be in use. If
the clock was ever wrong, or another store took the place of the former one meanwhile (holdfast adopt), pass an
era above every one that was in use as --era-at-least. The era of a token is token / 2^48.`,
  async run(args) {
    const { values, positionals } = parseArgs({
      args: [...args],
      options: { 'era-at-least': { type: 'string' }, json: { type: 'boolean' } },
      allowPositionals: true,
    });
    const [file, directory, ...more] = positionals;
    if (!file || !directory || more.length > 0) {
      throw invalidArgument('name the backup and the directory: holdfast restore FILE DIR');
    }
    const path = pathOf(directory);
    const eraAtLeast = eraOption(values);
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
  },
};
